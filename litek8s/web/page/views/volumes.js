// Claims, with the fill that their nodes report, and their last backups.

import { use } from "../api.js";
import { chainTable } from "../chain.js";
import { h } from "../dom.js";
import { age, quantity } from "../format.js";
import { NO_METRICS, instant } from "../metrics.js";
import { empty, pill, when } from "../parts.js";

const ABOUT = { title: "Volumes", kinds: ["PersistentVolumeClaim"], columns: ["Status", "Class", "Size", "File system", "Last backup"] };
const NOTE = "Local volumes share their node's file system. A claim is measured while a pod uses it.";

export function volumesView() {
  const [used, free] = ["used", "available"].map((figure) =>
    instant(`kubelet_volume_stats_${figure}_bytes`, "namespace", "persistentvolumeclaim"),
  );
  const note = used.failure ? when({ failure: used.failure }, () => null, NO_METRICS) : empty(NOTE);
  return when(use("inventory", 3), ({ claims, notices }) =>
    chainTable({ ...ABOUT, note }, claims, notices, (claim) => {
      const key = `${claim.namespace} ${claim.name}`;
      return [claim.phase, claim.class, claim.capacity, fill(used.values.get(key), free.values.get(key)), lastBackup(claim)];
    }),
  );
}

/** @param {Claim} claim */
function lastBackup({ backup }) {
  if (backup?.state === "complete") return h("span", { title: backup.time }, `${age(Date.parse(backup.time) / 1000)} ago`);
  return backup?.state === "none" ? pill("warn", "none") : h("span.muted", {}, backup?.state ?? "unknown");
}

/** As in `df`, reserved blocks do not count as free. */
function fill(used = NaN, free = NaN) {
  const percent = Math.ceil((100 * used) / (used + free));
  if (Number.isNaN(percent)) return h("span.muted", {}, "not measured");
  const bar = h("span.fill", { class: percent >= 90 ? "warn" : "accent", style: { "--fill": `${percent}%` } });
  return h("div.line", {}, bar, `${percent}%`, h("span.muted", {}, `${quantity(free, "B")} free`));
}
