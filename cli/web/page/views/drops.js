// The packets that the nodes have dropped for a policy, or would have without its audit mode.

import { use } from "../api.js";
import { h } from "../dom.js";
import { counted } from "../format.js";
import { when } from "../knowledge.js";
import { linked, objectLink } from "../links.js";
import { NO_METRICS } from "../metrics.js";
import { card, empty, pill } from "../parts.js";

const MAX_ITEMS = 20;

/** @param {string} namespace All namespaces if it is empty. */
export function drops(namespace) {
  const only = namespace && `{namespace=${JSON.stringify(namespace)}}`;
  const [dropped, audited] = ["dropped", "audited"].map((verdict) =>
    // One more shows whether the list is cut.
    use("query", 5, { query: `topk(${MAX_ITEMS + 1}, litek8s_policy_${verdict}_packets_total${only} > 0)` }),
  );
  /** @param {Routes["query"]} first @param {Routes["query"]} second */
  const list = ({ data: { result: real } }, { data: { result: would } }) => {
    const all = [...items(real, "bad", "dropped"), ...items(would, "accent", "audited")];
    if (!all.length) return empty("No node has reported a dropped packet.");
    return [
      h("ul.items.drops", {}, all),
      Math.max(real.length, would.length) > MAX_ITEMS &&
        h("p.empty.cut", {}, `Only the ${MAX_ITEMS} highest counts are shown.`),
      h("p.muted.scope", {}, "The counts include the probes that nodes send to VIPs for doctor and for this page."),
    ];
  };
  const both = when(dropped, (first) => when(audited, (second) => list(first, second)), { absent: NO_METRICS });
  return card("Observed drops", h("span.muted", {}, "in total"), both);
}

/** @param {Routes["query"]["data"]["result"]} series @param {Tone} tone @param {string} verdict */
function items(series, tone, verdict) {
  const highest = series.toSorted((a, b) => Number(b.value[1]) - Number(a.value[1])).slice(0, MAX_ITEMS);
  return highest.map(({ metric: { namespace, pod, direction, policy, node }, value }) =>
    h(
      "li",
      {},
      h(
        "div.line",
        {},
        h("span.grow", {}, objectLink("Pod", `${namespace}/${pod}`)),
        pill(tone, `${counted(Number(value[1]), "packet")} ${verdict}`),
      ),
      h("p", {}, linked(`${direction} on ${node}, by ${policy}`, { kind: "NetworkPolicy" })),
    ),
  );
}
