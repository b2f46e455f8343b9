// Claims, with what they hold, their standbys and their last backups.

import { use } from "../api.js";
import { chainTable } from "../chain.js";
import { h } from "../dom.js";
import { age, size, usedPercent } from "../format.js";
import { incomplete, unknown, unmeasured, when } from "../knowledge.js";
import { objectAddress, objectLink, objectLinks } from "../links.js";
import { block, empty, facts, fill, nameLink, pill } from "../parts.js";
import { table } from "../table.js";
import { restorePoints } from "./restore-points.js";

/** @import { Column } from "../table.js" */

const NOTE = "A local volume can hold more than its PVC's size. Other volumes are measured only while a pod uses them.";

/** @param {Cluster} cluster */
export function volumesView(cluster) {
  return when(use("inventory", 2), ({ claims, unbound, notices }) => {
    const unread = incomplete(notices, "PersistentVolume");
    /** For what only the PersistentVolume says. @param {(claim: Claim) => Child} cell @returns {(claim: Claim) => Child} */
    const ofVolume = (cell) => (claim) => claim.volume && (unread || cell(claim));
    const spaceOf = spaces(claims);
    /** @param {Claim} claim @param {(space: Space) => Child} draw */
    const measured = (claim, draw) => {
      const answer = spaceOf(claim);
      return (answer.data && draw(answer.data)) || incomplete(cluster.notices, "Node") || unmeasured(answer);
    };
    /** @type {Column<Claim>[]} */
    const columns = [
      { title: "Status", cell: (one) => one.phase },
      { title: "Node", class: "names", cell: ofVolume((one) => objectLinks("Node", one.nodes)) },
      { title: "Class", class: "names", cell: (one) => one.class && objectLink("StorageClass", one.class) },
      { title: "Size", cell: (one) => one.capacity !== null && size(one.capacity), number: (one) => one.capacity },
      {
        title: "Holds",
        cell: ofVolume((one) => measured(one, (space) => holds(one, space))),
        number: (one) => spaceOf(one).data?.usedBytes,
      },
      {
        title: "Disk free",
        cell: ofVolume((one) => measured(one, ({ availableBytes: free }) => typeof free === "number" && size(free))),
        number: (one) => spaceOf(one).data?.availableBytes,
      },
      { title: "Standby", cell: ofVolume(standbyCopy) },
      { title: "Last backup", cell: ofVolume(lastBackup), number: backupAge },
    ];
    const summary = (/** @type {Claim} */ claim) => [
      facts([
        ...columns.map(({ title, cell }) => /** @type {[string, Child]} */ ([title, cell(claim)])),
        ["Volume", claim.volume && objectLink("PersistentVolume", claim.volume)],
      ]),
      restorePoints(claim),
    ];
    const kinds = ["PersistentVolumeClaim", "PersistentVolume"];
    const note = [claims.length > 0 && empty(NOTE), withoutClaim(unbound)];
    return chainTable(
      { id: "volumes", area: "runtime", title: "Volumes", kinds, columns, summary, note },
      claims,
      notices,
    );
  });
}

/** What the nodes say about each claim. @param {Claim[]} claims @returns {(claim: Claim) => Answer<Space>} */
function spaces(claims) {
  const local = claims.some((one) => one.local) ? use("local_volumes", 1) : {};
  const others = claims.some((one) => one.volume && !one.local) ? use("disks", 1) : {};
  return (claim) => {
    const { data, failure } = claim.local ? local : others;
    if (!data) return { failure };
    const key = claim.local?.[1] ?? `${claim.namespace}/${claim.name}`;
    const answers = Object.entries(data).flatMap(([node, answer]) =>
      !claim.local || node === claim.local[0] ? answer : [],
    );
    const found = answers.find((one) => one.data?.[key])?.data?.[key];
    const lacking = answers.find((one) => one.failure)?.failure;
    return found || !lacking ? { data: found ?? {} } : { failure: lacking };
  };
}

/** @param {Claim} claim @param {Space} space */
function holds({ local, capacity }, space) {
  const used = space.usedBytes;
  if (typeof used !== "number") return null;
  const percent = local && capacity ? Math.ceil((100 * used) / capacity) : usedPercent(space);
  return percent === undefined ? size(used) : fill(percent, size(used));
}

/** @param {UnboundVolume[]} volumes */
function withoutClaim(volumes) {
  /** @type {Column<UnboundVolume>[]} */
  const columns = [
    {
      title: "PersistentVolume",
      class: "names",
      cell: ({ name }) => nameLink(objectAddress("PersistentVolume", name), "", name),
    },
    { title: "Status", cell: ({ phase }) => phase },
    { title: "Node", class: "names", cell: ({ nodes }) => objectLinks("Node", nodes) },
    { title: "Reserved for", class: "names", cell: ({ claim }) => claim && objectLink("PersistentVolumeClaim", claim) },
  ];
  return (
    volumes.length > 0 &&
    block(
      "Volumes without a PVC",
      table("unbound", columns, volumes, ({ name }) => ({ key: name })),
    )
  );
}

/** @param {Claim} claim */
function standbyCopy({ standby }) {
  if (!standby) return h("span.muted", {}, "none");
  const { node, state, moment, message } = standby;
  const old = state === "Idle" ? "up to date" : moment && `${age(Date.parse(moment) / 1000)} old`;
  const tone = ["Pending", "Behind", "Unknown"].includes(state) ? "warn" : "idle";
  const label = state !== "Idle" && state !== "Following" && pill(tone, state.toLowerCase());
  return h(
    "span",
    { title: message || (moment ?? "") },
    node && objectLink("Node", node),
    node && old && ", ",
    old,
    " ",
    label,
  );
}

/** @param {Claim} claim */
function lastBackup({ backup }) {
  if (backup?.state === "complete")
    return h("span", { title: backup.time }, `${age(Date.parse(backup.time) / 1000)} ago`);
  if (backup?.state === "sameDisk") return h("span", { title: backup.time }, pill("warn", "same disk"));
  if (backup?.state === "damaged") return pill("bad", "damaged");
  if (backup?.state === "repositoryMissing") return pill("bad", "repository missing");
  if (backup?.state === "notCovered") return pill("warn", "not covered");
  if (backup?.state === "unknown") return unknown("unknown", "The BackupConfig could not be read.");
  return backup?.state === "none" ? pill("warn", "none") : h("span.muted", {}, backup?.state ?? "not a local volume");
}

/** A claim that needs a backup and has none is the oldest. @param {Claim} claim */
function backupAge({ backup }) {
  if (backup?.state === "complete") return Date.now() - Date.parse(backup.time);
  return backup && backup.state !== "excluded" && backup.state !== "unknown" ? Date.now() : undefined;
}
