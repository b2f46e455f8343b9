// The restore points of one claim, as `litek8s restore list` shows them.

import { use } from "../api.js";
import { h } from "../dom.js";
import { age, quantity } from "../format.js";
import { banner, block, empty, pill, when, withCode } from "../parts.js";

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
    gaps.map((gap) => banner("warn", "The list may be incomplete: ", withCode(gap))),
    points.length > 0 ? h("ol.events.restore-points", {}, points.slice(0, MAX_ROWS).map(item)) : empty("This PVC has no restore points."),
    points.length > MAX_ROWS && empty(`${points.length - MAX_ROWS} more.`),
    points.length > 0 && empty(withCode(`To restore one, run \`litek8s restore claim ${claim} --point ID\`.`)),
  ];
  return block("Restore points", when(use("restore_points", 30, { claim }), list));
}

/** @param {RestorePoint} point */
function item({ id, kind, node, time, bytes, expires, damaged, excluded, owner, diverged }) {
  const facts = [
    time && `${age(Date.parse(time) / 1000)} ago`,
    bytes !== null && quantity(bytes, "B"),
    kind !== "backup" && `on ${node}`,
    excluded.length > 0 && `without ${excluded.join(", ")}`,
    diverged && `has any writes that the ${diverged.from} lacked`,
    owner && `made by ${owner}`,
    expires && `erased by ${new Date(expires).toLocaleString()}`,
  ];
  const line = h("div.line", {}, h("span.grow", {}, KINDS[kind] ?? kind), damaged && pill("bad", "damaged"), h("code", {}, id));
  const tone = damaged ? "bad" : kind === "backup" ? "good" : "idle";
  return h("li", { key: id, class: tone }, line, h("p", { title: time ?? "" }, facts.filter(Boolean).join(" · ")));
}
