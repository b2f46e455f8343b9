// The findings of `litek8s doctor`.

import { withCommands } from "../commands.js";
import { h } from "../dom.js";
import { SEVERITY_TONES, diagnosis, findingList } from "../findings.js";
import { age } from "../format.js";
import { outage, when } from "../knowledge.js";
import { banner, card, empty } from "../parts.js";

/** @type {Record<string, string>} */
const TITLES = { dns: "DNS", vips: "VIPs" };

export function doctorView() {
  return when(diagnosis(), ({ areas, findings, namespace, time }) => {
    const tile = (/** @type {Routes["findings"]["areas"][0]} */ { area, summary, severity }) =>
      h(
        "div.tile",
        { key: area, class: severity ? SEVERITY_TONES[severity] : outage() ? "idle" : "good" },
        h(
          "span.title",
          {},
          TITLES[area] ?? area,
          severity && h("span.detail", {}, `: ${severity === "unchecked" ? "not fully checked" : severity}`),
        ),
        h("span.summary", {}, withCommands(summary)),
      );
    return [
      namespace &&
        banner("idle", `You are not allowed to list all pods, so only the namespace ${namespace} was checked.`),
      h("div.tiles.areas", {}, areas.map(tile)),
      card(
        "Findings",
        h("span.muted", {}, `Checked ${age(time)} ago. Probes can be up to 30 s older.`),
        findingList(findings, 50) || empty("No problems found."),
      ),
    ];
  });
}
