// Finds objects of all views by kind, name, address, host, image or state.

import { use } from "../api.js";
import { h } from "../dom.js";
import { diagnosis } from "../findings.js";
import { notices, when } from "../knowledge.js";
import { objectAddress, objectLink } from "../links.js";
import { card, empty, nameLink } from "../parts.js";
import { change, currentView, parameter, to } from "../route.js";
import { table } from "../table.js";

const SCOPE =
  "This searches nodes, VIPs, workloads, pods, Services, Ingresses, volumes and the objects of the Network tab. " +
  "It does not search other kinds, labels, annotations, Events or logs.";

/** @typedef {{ kind: string, key: string, facts: Fact[], href?: string }} Entry */
/** @typedef {string | null | undefined | { kind: string, key: string }} Fact A word, or another object. */

/** @type {import("../table.js").Column<Entry>[]} */
const COLUMNS = [
  { title: "Name", class: "names", cell: ({ kind, key, href }) => nameLink(href ?? objectAddress(kind, key), "", key) },
  { title: "Kind", class: "muted", cell: ({ kind }) => kind },
  {
    title: "Details",
    class: "wrap",
    cell: ({ facts }) =>
      facts.map((fact, index) => [index > 0 && " · ", fact instanceof Object ? objectLink(fact.kind, fact.key) : fact]),
  },
];

/** The first letter opens the view, so Back leaves it in one step. */
export function searchField() {
  const oninput = (/** @type {Event & { target: HTMLInputElement }} */ { target }) => {
    if (currentView() === "search") change({ text: target.value });
    else location.hash = to("search", { text: target.value });
  };
  const texts = { "aria-label": "Search", placeholder: "Search", value: parameter("text") };
  return h("input.search", { type: "search", spellcheck: "false", ...texts, oninput });
}

/** @param {string} kind @param {string} key @param {...Fact} facts @returns {Entry} */
function entry(kind, key, ...facts) {
  const reason = diagnosis().data?.verdicts[`${kind} ${key}`]?.[1];
  return { kind, key, facts: [...new Set([reason, ...facts])].filter(Boolean) };
}

/** @param {string} kind @param {string | null} key */
function other(kind, key) {
  return key && { kind, key };
}

/** @param {Workload} workload */
function workloadEntries({ kind, namespace, name, pods }) {
  const images = (/** @type {Pod} */ pod) => pod.containers.map(({ image }) => image);
  const all = pods.map((pod) =>
    entry("Pod", `${namespace}/${pod.name}`, pod.status, other("Node", pod.node), pod.address, ...images(pod)),
  );
  const href = to("workloads", { workload: `${kind}/${namespace}/${name}` });
  return kind === "Pod" ? all : [{ ...entry(kind, `${namespace}/${name}`), href }, ...all];
}

/** @param {Cluster} cluster */
export function searchView(cluster) {
  const [inventory, workloads, network] = [use("inventory", 3), use("workloads", 3), use("network", 3)];
  const { entrances = [], claims = [], unbound = [] } = inventory.data ?? {};
  const others = [...(network.data?.servers ?? []), ...(network.data?.network ?? [])].filter(
    ({ kind }) => kind !== "Service",
  );
  const key = (/** @type {Row} */ { namespace, name }) => `${namespace}/${name}`;
  const words = parameter("text").toLowerCase().split(/\s+/);
  const matches = (/** @type {Entry} */ { kind, key, facts }) => {
    const text = [kind, key, ...facts.map((fact) => (fact instanceof Object ? fact.key : fact))]
      .join(" ")
      .toLowerCase();
    return words.every((word) => text.includes(word));
  };
  const found = [
    ...cluster.nodes.map((one) =>
      entry("Node", one.name, one.state, ...one.addresses, ...one.meshAddresses, ...one.podNetworks),
    ),
    ...cluster.vips.map((one) =>
      entry("VIP", one.address, other("Node", one.node), ...one.services.map((key) => other("Service", key))),
    ),
    ...entrances.map((one) => entry(one.kind, key(one), ...one.addresses, ...one.ports)),
    ...claims.map((one) =>
      entry(one.kind, key(one), one.phase, other("StorageClass", one.class), other("PersistentVolume", one.volume)),
    ),
    ...unbound.map((one) => entry("PersistentVolume", one.name, one.phase, other("PersistentVolumeClaim", one.claim))),
    ...others.map((one) => entry(one.kind, one.name, one.status)),
    ...(workloads.data?.workloads.flatMap(workloadEntries) ?? []),
  ].filter(matches);
  const gaps = [cluster, inventory.data, workloads.data, network.data].flatMap((source) => source?.notices ?? []);
  /** @type {Answer<unknown> | undefined} */
  const lacking = [inventory, workloads, network].find(({ data, failure }) => failure || !data);
  const isLoading = gaps.some(({ state }) => state === "loading");
  return [
    notices(gaps.filter(({ kind }) => kind !== "Event" && kind !== "EndpointSlice")),
    card(
      "Search",
      null,
      found.length
        ? table("search", COLUMNS, found, ({ kind, key }) => ({ key: `${kind} ${key}` }))
        : !lacking && !isLoading && empty(`Nothing matches ${parameter("text")}`),
      lacking && when(lacking, () => null),
      h("p.muted.scope", {}, SCOPE),
    ),
  ];
}
