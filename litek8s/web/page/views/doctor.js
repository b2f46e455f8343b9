// The findings of `litek8s doctor`, without its probes.

import { use } from "../api.js";
import { h } from "../dom.js";
import { card, empty, pill, when } from "../parts.js";

/** @type {Record<Finding["severity"], Tone>} */
const TONES = { error: "bad", warning: "warn", unchecked: "idle" };
/** @type {Record<string, string>} */
const TITLES = { dns: "DNS", vips: "VIPs" };

export function doctorView() {
  return when(use("findings", 15), ({ areas, findings }) => {
    const tile = (/** @type {Routes["findings"]["areas"][0]} */ { area, summary, severity }) =>
      h(
        "div.tile",
        { key: area, class: severity ? TONES[severity] : "good" },
        h("span.title", {}, TITLES[area] ?? area),
        h("span.summary", {}, summary),
      );
    return [
      h("div.tiles.areas", {}, areas.map(tile)),
      card(
        "Findings",
        h("span.muted", {}, "From what the nodes report. litek8s doctor also sends probes."),
        findings.length ? h("ul.items.findings", {}, findings.map(item)) : empty("Nothing was found."),
      ),
    ];
  });
}

/** @param {Finding} finding */
function item({ severity, object, reason, message, cure, effects = [] }) {
  return h(
    "li",
    {},
    h("div.line", {}, pill(TONES[severity], severity), h("strong", {}, object), h("span.muted.grow", {}, reason)),
    h("p", {}, message),
    effects.map((effect) => h("p", {}, "→ ", h("strong", {}, effect.object), `: ${effect.message}`)),
    cure && h("p.cure", {}, withCode(cure)),
  );
}

/** Shows the parts between backticks as code. @param {string} text */
function withCode(text) {
  return text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));
}
