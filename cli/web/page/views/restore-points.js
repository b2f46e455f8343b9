// The restore points of one claim, as `litek8s restore list` shows them.

import { use } from "../api.js";
import { command, forCluster, quoted, withCommands } from "../commands.js";
import { h } from "../dom.js";
import { age, size } from "../format.js";
import { cut, when } from "../knowledge.js";
import { linked } from "../links.js";
import { banner, block, empty, pill } from "../parts.js";

const MAX_ROWS = 100;
/** @type {Record<string, string>} */
const KINDS = {
  backup: "Backup",
  standby: "Standby",
  divergedCopy: "Diverged copy",
  trash: "Copy in the trash",
  olderCopy: "Older copy",
  unusedCopy: "Unused copy",
  retainedVolume: "Retained volume",
  unpackedBackup: "Unpacked backup",
  replacedFiles: "Replaced files",
};

/** @param {Claim} claim */
export function restorePoints({ namespace, name }) {
  const claim = `${namespace}/${name}`;
  const list = (/** @type {Routes["restore_points"]} */ { points, gaps }) => [
    gaps.map((gap) => banner("warn", "The list may be incomplete: ", withCommands(gap))),
    points.length > 0
      ? h(
          "ol.events.restore-points",
          {},
          points.slice(0, MAX_ROWS).map((point) => item(claim, point)),
        )
      : empty(gaps.length ? "None was found." : "This PVC has no restore points."),
    cut(points.length - MAX_ROWS),
  ];
  return block(
    "Restore points",
    when(use("restore_points", 10, { claim }), list, { waiting: h("p.empty.pending", {}, "Asking the nodes…") }),
  );
}

/** @param {string} claim @param {RestorePoint} point */
function item(claim, { id, kind, node, time, bytes, expires, damaged, excluded, owner, diverged }) {
  const facts = [
    time && `${age(Date.parse(time) / 1000)} ago`,
    bytes !== null && size(bytes),
    kind !== "backup" && `on ${node}`,
    excluded.length > 0 && `without ${excluded.join(", ")}`,
    diverged && `has any writes that the ${diverged.from} lacked`,
    owner && `made by ${owner}`,
    expires && `erased by ${new Date(expires).toLocaleString()}`,
  ];
  const line = h(
    "div.line",
    {},
    h("span.grow", {}, KINDS[kind] ?? kind),
    damaged && pill("bad", "damaged"),
    h("code", {}, id),
  );
  const tone = damaged ? "bad" : kind === "backup" ? "good" : "idle";
  const restore = forCluster(`litek8s restore claim ${claim} --point=${quoted(id)}${damaged ? " --partial" : ""}`);
  return h(
    "li",
    { key: id, class: tone },
    line,
    h("p", { title: time ?? "" }, linked(facts.filter(Boolean).join(" · "))),
    h("details", {}, h("summary", {}, damaged ? "Restore the intact files" : "Restore"), command("Restore", restore)),
  );
}
