// The findings of `litek8s doctor`.

import { h } from "../dom.js";
import { SEVERITY_TONES, diagnosis, findingList } from "../findings.js";
import { card, empty, when } from "../parts.js";

/** @type {Record<string, string>} */
const TITLES = { dns: "DNS", vips: "VIPs" };

export function doctorView() {
  return when(diagnosis(), ({ areas, findings }) => {
    const tile = (/** @type {Routes["findings"]["areas"][0]} */ { area, summary, severity }) =>
      h(
        "div.tile",
        { key: area, class: severity ? SEVERITY_TONES[severity] : "good" },
        h("span.title", {}, TITLES[area] ?? area),
        h("span.summary", {}, summary),
      );
    return [
      h("div.tiles.areas", {}, areas.map(tile)),
      card(
        "Findings",
        h("span.muted", {}, "The nodes send probes every 30 s while this page is open."),
        findingList(findings, 50) || empty("No problems found."),
      ),
    ];
  });
}
