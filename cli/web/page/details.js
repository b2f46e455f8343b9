// The Events, labels and annotations of an object.

import { use } from "./api.js";
import { h } from "./dom.js";
import { age } from "./format.js";
import { printed, withHidden } from "./hidden.js";
import { cut, none, when } from "./knowledge.js";
import { linked, namespaceOf, titleLink } from "./links.js";
import { block } from "./parts.js";

/** @param {Events} all @param {Notice[]} notices @param {string} nothing */
export function events({ newest, older }, notices, nothing) {
  const item = (/** @type {ClusterEvent} */ { time, warning, reason, message, output, count, object }) =>
    h(
      "li",
      { class: warning ? "warn" : "idle" },
      h(
        "div.line",
        {},
        h("strong", {}, reason),
        h("span.muted.grow", {}, titleLink(object), count > 1 && ` ×${count}`),
        h("time", {}, age(time)),
      ),
      h("p", {}, linked(message, { namespace: namespaceOf(object) }), printed(output)),
    );
  return [newest.length ? h("ol.events", {}, newest.map(item)) : none(notices, "Event", nothing), cut(older)];
}

/** @param {string} kind @param {string} namespace @param {string} name */
export function details(kind, namespace, name) {
  const folded = (/** @type {string} */ title, /** @type {Labels} */ map) => {
    const pairs = Object.entries(map).map(([key, value]) => [h("dt", {}, key), h("dd", {}, withHidden(value))]);
    const summary = h("summary", {}, title, h("span.muted", {}, ` ${pairs.length}`));
    return pairs.length > 0 && h("details.block", { key: title }, summary, h("dl.pairs", {}, pairs));
  };
  return when(use("details", 2, { kind, namespace, name }), (data) => [
    block("Events", events(data.events, data.notices, "No recent Events.")),
    folded("Labels", data.labels),
    folded("Annotations", data.annotations),
  ]);
}
