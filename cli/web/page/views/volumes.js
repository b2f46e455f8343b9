// Claims, with the fill that their nodes report, their standbys and their last backups.

import { use } from "../api.js";
import { chainTable } from "../chain.js";
import { h } from "../dom.js";
import { age } from "../format.js";
import { NO_METRICS, instant } from "../metrics.js";
import { block, diskFill, empty, pill, table, when } from "../parts.js";
import { restorePoints } from "./restore-points.js";

const ABOUT = { title: "Volumes", kinds: ["PersistentVolumeClaim"], columns: ["Status", "Node", "Class", "Size", "Usage", "Standby", "Last backup"] };
const MAX_ROWS = 300;
const NOTE = "A local volume is compared with its PVC's size, or with its node's disk if that has less room. Usage is measured only while a pod uses the PVC.";

export function volumesView() {
  const [used, free] = ["used", "available"].map((figure) =>
    instant(`kubelet_volume_stats_${figure}_bytes`, "namespace", "persistentvolumeclaim"),
  );
  const note = used.failure ? when({ failure: used.failure }, () => null, NO_METRICS) : empty(NOTE);
  return when(use("inventory", 3), ({ claims, unbound, notices }) =>
    chainTable({ ...ABOUT, details: restorePoints, note: [note, withoutClaim(unbound)] }, claims, notices, (claim) => {
      const key = `${claim.namespace} ${claim.name}`;
      const filled = diskFill(used.values.get(key), free.values.get(key));
      return [claim.phase, claim.nodes.join(", "), claim.class, claim.capacity, filled, standbyCopy(claim), lastBackup(claim)];
    }),
  );
}

/** @param {UnboundVolume[]} volumes */
function withoutClaim(volumes) {
  const row = (/** @type {UnboundVolume} */ { name, phase, nodes, claim }) =>
    h("tr", { key: name }, [name, phase, nodes.join(", "), claim].map((cell) => h("td", {}, cell)));
  const columns = ["PersistentVolume", "Status", "Node", "Reserved for"];
  return volumes.length > 0 && block("Volumes without a PVC", table(columns, volumes.slice(0, MAX_ROWS).map(row)));
}

/** @param {Claim} claim */
function standbyCopy({ standby }) {
  if (!standby) return null;
  const { node, state, moment, message } = standby;
  const old = state === "Idle" ? "up to date" : moment && `${age(Date.parse(moment) / 1000)} old`;
  const tone = ["Pending", "Behind", "Unknown"].includes(state) ? "warn" : "idle";
  const label = state !== "Idle" && state !== "Following" && pill(tone, state.toLowerCase());
  return h("span", { title: message || (moment ?? "") }, [node, old].filter(Boolean).join(", "), " ", label);
}

/** @param {Claim} claim */
function lastBackup({ backup }) {
  if (backup?.state === "complete") return h("span", { title: backup.time }, `${age(Date.parse(backup.time) / 1000)} ago`);
  if (backup?.state === "sameDisk") return h("span", { title: backup.time }, pill("warn", "same disk"));
  if (backup?.state === "damaged") return pill("bad", "damaged");
  if (backup?.state === "repositoryMissing") return pill("bad", "repository missing");
  if (backup?.state === "notCovered") return pill("warn", "not covered");
  return backup?.state === "none" ? pill("warn", "none") : h("span.muted", {}, backup?.state ?? "unknown");
}
