// The packets that the nodes have dropped for a policy, or would have without its audit mode.

import { use } from "../api.js";
import { h } from "../dom.js";
import { counted } from "../format.js";
import { NO_METRICS } from "../metrics.js";
import { card, empty, pill, when } from "../parts.js";
import { objectLink } from "../route.js";

const MAX_ITEMS = 20;

/** @param {string} namespace All namespaces if it is empty. */
export function drops(namespace) {
  const only = namespace && `{namespace=${JSON.stringify(namespace)}}`;
  const [dropped, audited] = ["dropped", "audited"].map((verdict) =>
    use("query", 5, { query: `topk(${MAX_ITEMS}, litek8s_policy_${verdict}_packets_total${only} > 0)` }),
  );
  const list = (/** @type {Routes["query"]} */ { data }) => {
    const all = [...items(data.result, "bad", "dropped"), ...items(audited.data?.data.result ?? [], "accent", "audited")];
    return all.length ? h("ul.items.drops", {}, all) : empty("No node has reported a dropped packet.");
  };
  return card("Observed drops", h("span.muted", {}, "in total"), when(dropped, list, NO_METRICS));
}

/** @param {Routes["query"]["data"]["result"]} series @param {Tone} tone @param {string} verdict */
function items(series, tone, verdict) {
  return series.map(({ metric: { namespace, pod, direction, policy, node }, value }) =>
    h(
      "li",
      {},
      h(
        "div.line",
        {},
        h("a.name.grow", { href: objectLink("Pod", `${namespace}/${pod}`) }, `${namespace}/${pod}`),
        pill(tone, `${counted(Number(value[1]), "packet")} ${verdict}`),
      ),
      h("p", {}, `${direction} on ${node}, by ${policy}`),
    ),
  );
}
