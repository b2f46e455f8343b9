// Finds objects of all views by kind, name, address, host, image or state.

import { use } from "../api.js";
import { h } from "../dom.js";
import { card, empty, notices, table, when } from "../parts.js";
import { change, currentView, objectLink, parameter, to } from "../route.js";

const MAX_ROWS = 300;

/** The first letter opens the view, so Back leaves it in one step. */
export function searchField() {
  const oninput = (/** @type {Event & { target: HTMLInputElement }} */ { target }) => {
    if (currentView() === "search") change({ text: target.value });
    else location.hash = to("search", { text: target.value });
  };
  const texts = { "aria-label": "Search", placeholder: "Search", value: parameter("text") };
  return h("input.search", { type: "search", spellcheck: "false", ...texts, oninput });
}

/** @param {string} kind @param {string} key @param {...(string | null)} facts */
function entry(kind, key, ...facts) {
  return { kind, key, facts: [...new Set(facts)].filter(Boolean).join(" · ") };
}

/** @param {Workload} workload */
function workloadEntries({ kind, namespace, name, pods }) {
  const images = (/** @type {Pod} */ pod) => pod.containers.map(({ image }) => image);
  const all = pods.map((pod) =>
    entry("Pod", `${namespace}/${pod.name}`, pod.status, pod.node, pod.address, ...images(pod)),
  );
  return kind === "Pod" ? all : [entry(kind, `${namespace}/${name}`), ...all];
}

/** @param {Cluster} cluster */
export function searchView(cluster) {
  const [inventory, workloads, network] = [use("inventory", 3), use("workloads", 3), use("network", 3)];
  const { entrances = [], claims = [] } = inventory.data ?? {};
  const others = network.data?.network.filter(({ kind }) => kind !== "Service") ?? [];
  const key = (/** @type {Row} */ { namespace, name }) => `${namespace}/${name}`;
  const words = parameter("text").toLowerCase().split(/\s+/);
  const found = [
    ...cluster.nodes.map((node) => entry("Node", node.name, node.state, ...node.addresses)),
    ...cluster.vips.map((vip) => entry("VipAddress", vip.address, vip.node, ...vip.services)),
    ...entrances.map((one) => entry(one.kind, key(one), one.reason, ...one.addresses, ...one.ports)),
    ...claims.map((one) => entry(one.kind, key(one), one.reason, one.phase, one.class, one.volume)),
    ...others.map((one) => entry(one.kind, one.name, one.status)),
    ...(workloads.data?.workloads.flatMap(workloadEntries) ?? []),
  ].filter(({ kind, key, facts }) => words.every((word) => `${kind} ${key} ${facts}`.toLowerCase().includes(word)));
  const row = (/** @type {ReturnType<typeof entry>} */ { kind, key, facts }) =>
    h(
      "tr",
      { key: `${kind} ${key}` },
      h("td", {}, h("a.name", { href: objectLink(kind, key) }, key)),
      h("td.muted", {}, kind),
      h("td.wrap", {}, facts),
    );
  const gaps = [cluster, inventory.data, workloads.data].flatMap((source) => source?.notices ?? []);
  /** @type {Answer<unknown> | undefined} */
  const lacking = [inventory, workloads, network].find(({ data, failure }) => failure || !data);
  return [
    notices([...new Map(gaps.map((gap) => [gap.kind, gap])).values()]),
    card(
      "Search",
      null,
      found.length
        ? table(["Name", "Kind", "Details"], found.slice(0, MAX_ROWS).map(row))
        : !lacking && empty(`Nothing matches ${parameter("text")}`),
      found.length > MAX_ROWS && empty(`${found.length - MAX_ROWS} more; add a word to narrow the search.`),
      lacking && when(lacking, () => null),
    ),
  ];
}
