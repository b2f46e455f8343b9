// The API servers with their leader, and the nodes as a table.

import { use } from "../api.js";
import { h } from "../dom.js";
import { problemOf } from "../findings.js";
import { byName, mebibytes, nat, roles, size, usedPercent } from "../format.js";
import { incomplete, noneFiltered, notices, unknown, unmeasured, when } from "../knowledge.js";
import { objectAddress, titleLink } from "../links.js";
import { card, facts, field, fill, nameLink, pill } from "../parts.js";
import { passesFilter, to } from "../route.js";
import { table } from "../table.js";

/** @typedef {import("../table.js").Column<ClusterNode>} Column */

/** @param {Cluster} cluster */
export function nodesView(cluster) {
  const { server, version } = cluster.target;
  const foreign = "The API servers are not litek8s, so their members and leader cannot be shown.";
  return [
    notices(cluster.notices, ["Node", "Pod"]),
    card(
      "Servers",
      h("span.muted", {}, [server, version].filter(Boolean).join(" · ")),
      when(use("servers", 3), ({ servers }) => h("ul.grid", {}, servers.map(serverItem)), { absent: foreign }),
    ),
    card("Nodes", field("Filter", "filter", "oninput"), nodeTable(cluster)),
  ];
}

/** @param {Server} server */
function serverItem({ name, role, live, url, raftAddress }) {
  // Without a quorum, the others still name their last leader.
  const leads = role === "leader" && live;
  return h(
    "li.server",
    { key: name, class: leads && "leader" },
    h(
      "div.line",
      {},
      h("strong.grow", {}, titleLink(name)),
      pill(leads ? "accent" : "idle", role === "leader" && !live ? "last leader" : role),
      live ? pill("good", "live") : pill("bad", "not live"),
    ),
    facts([
      ["API", url],
      ["Raft", raftAddress],
    ]),
  );
}

/** @param {ClusterNode} node */
function status({ name, ready, state, evidence }) {
  return h(
    "span",
    { title: evidence },
    ready ? problemOf(`Node ${name}`) || pill("good", "ready") : pill("bad", state),
  );
}

/**
 * The share of what is allocatable, as in `kubectl top`.
 * @param {string} title @param {0 | 1} index In the figures of a node.
 * @param {(node: ClusterNode) => number | null} total @param {(amount: number) => string} format
 * @returns {Column}
 */
function usageColumn(title, index, total, format) {
  const answer = use("node_usage", 3);
  const used = (/** @type {ClusterNode} */ { name }) => (answer.failure ? undefined : answer.data?.[name]?.[index]);
  const number = (/** @type {ClusterNode} */ node) => {
    const share = (100 * (used(node) ?? NaN)) / (total(node) ?? NaN);
    return Number.isFinite(share) ? share : undefined;
  };
  const cell = (/** @type {ClusterNode} */ node) => {
    const share = number(node);
    if (share === undefined) return unmeasured(answer);
    return h("div", { title: `of ${format(total(node) ?? 0)}` }, fill(Math.floor(share), format(used(node) ?? 0)));
  };
  return { title, cell, number };
}

/** @returns {Column} */
function diskColumn() {
  const all = use("disks", 1);
  const answerOf = (/** @type {ClusterNode} */ { name }) =>
    all.failure ? { failure: all.failure } : (all.data?.[name] ?? {});
  const number = (/** @type {ClusterNode} */ node) => usedPercent(answerOf(node).data?.[""]);
  const cell = (/** @type {ClusterNode} */ node) => {
    const [answer, percent] = [answerOf(node), number(node)];
    return percent === undefined
      ? unmeasured(answer)
      : fill(percent, `${size(answer.data?.[""].availableBytes ?? 0)} free`);
  };
  return { title: "Disk", cell, number };
}

/** @param {Cluster} cluster */
function nodeTable({ nodes, vips, notices }) {
  const shown = nodes.filter(({ name }) => passesFilter(name)).sort((a, b) => byName(a.name, b.name));
  if (!shown.length) return noneFiltered(notices, "Node", "No nodes.");
  const vipCount = (/** @type {ClusterNode} */ { name }) => vips.filter((vip) => vip.node === name).length;
  const natOf = (/** @type {ClusterNode} */ node) =>
    node.inMesh
      ? h("span", { title: node.natMessage }, nat(node) || unknown("unknown"))
      : h("span.muted", {}, "not in the mesh");
  /** @type {Column[]} */
  const columns = [
    { title: "Name", class: "names", cell: ({ name }) => nameLink(objectAddress("Node", name), "", name) },
    { title: "Status", cell: status },
    { title: "Roles", cell: (node) => roles(node).join(", ") },
    { title: "Address", cell: (node) => h("code", {}, node.addresses[0]) },
    { title: "NAT", cell: natOf },
    {
      title: "Pods",
      cell: ({ name, pods }) =>
        pods === null
          ? incomplete(notices, "Pod") || unknown("unknown")
          : h("a.object", { href: to("workloads", { node: name }) }, pods),
      number: ({ pods }) => pods,
    },
    { title: "VIPs", cell: (node) => incomplete(notices, "VipAddress") || vipCount(node), number: vipCount },
    usageColumn(
      "CPU",
      0,
      (node) => node.millicores,
      (millicores) => `${millicores}m`,
    ),
    usageColumn("Memory", 1, (node) => node.memory, mebibytes),
    diskColumn(),
    { title: "Version", class: "muted", cell: (node) => node.version },
  ];
  return h(
    "div.nodes",
    {},
    table("nodes", columns, shown, ({ name }) => ({ key: name })),
  );
}
