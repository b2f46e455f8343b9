// The API servers with their leader, and the nodes as a table.

import { use } from "../api.js";
import { h } from "../dom.js";
import { findingsAbout } from "../findings.js";
import { byName, counted, nat, quantity, roles } from "../format.js";
import { instant } from "../metrics.js";
import { card, diskFill, empty, facts, field, fill, missing, nodeLink, notices, pill, table, when } from "../parts.js";
import { parameter } from "../route.js";

/** @param {Cluster} cluster */
export function nodesView(cluster) {
  const { server, version } = cluster.target;
  const foreign = "The API servers are not litek8s, so their members and leader cannot be shown.";
  return [
    notices(cluster.notices.filter(({ kind }) => kind === "Node" || kind === "Pod")),
    card(
      "Servers",
      h("span.muted", {}, [server, version].filter(Boolean).join(" · ")),
      when(use("servers", 3), ({ servers }) => h("ul.grid", {}, servers.map(serverItem)), foreign),
    ),
    card("Nodes", field("Filter", "filter", "oninput"), nodeTable(cluster)),
  ];
}

/** @param {Server} server */
function serverItem({ name, role, live, url, raftAddress }) {
  return h(
    "li.server",
    { key: name, class: role === "leader" && "leader" },
    h(
      "div.line",
      {},
      h("strong.grow", {}, name),
      pill(role === "leader" ? "accent" : "idle", role),
      live ? pill("good", "live") : pill("bad", "not live"),
    ),
    facts([
      ["API", url],
      ["Raft", raftAddress],
    ]),
  );
}

/** @param {ClusterNode} node */
function status({ name, ready, state }) {
  const finding = findingsAbout(`Node ${name}`).at(0);
  return !ready ? pill("bad", state) : finding ? pill("warn", finding.reason) : pill("good", "ready");
}

/** @param {Cluster} cluster */
function nodeTable({ nodes, vips, notices }) {
  const shown = nodes.filter(({ name }) => name.includes(parameter("filter"))).sort((a, b) => byName(a.name, b.name));
  if (!shown.length) return empty(missing(notices, "Node") ?? "No nodes.");
  const cores = instant("rate(node_cpu_usage_seconds_total[1m])", "node").values;
  const memory = instant("node_memory_working_set_bytes", "node").values;
  const used = instant("node_filesystem_size_bytes - node_filesystem_avail_bytes", "node").values;
  const free = instant("node_filesystem_avail_bytes", "node").values;
  const row = (/** @type {ClusterNode} */ node) =>
    h(
      "tr",
      { key: node.name },
      h("td", {}, nodeLink(node.name)),
      h("td", { title: node.evidence }, status(node)),
      h("td", {}, roles(node).join(", ")),
      h("td", {}, h("code", {}, node.addresses[0])),
      h(
        "td",
        { title: node.natMessage },
        node.inMesh ? nat(node) || h("span.muted", {}, "unknown") : h("span.muted", {}, "not in the mesh"),
      ),
      h("td", {}, node.pods),
      h("td", {}, !missing(notices, "VipAddress") && vips.filter((vip) => vip.node === node.name).length),
      h("td", {}, fill(cores.get(node.name) ?? NaN, node.cores ?? NaN, `of ${counted(node.cores ?? 0, "core")}`)),
      h("td", {}, fill(memory.get(node.name) ?? NaN, node.memory ?? NaN, `of ${quantity(node.memory ?? 0, "B")}`)),
      h("td", {}, diskFill(used.get(node.name), free.get(node.name))),
      h("td.muted", {}, node.version),
    );
  const columns = ["Name", "Status", "Roles", "Address", "NAT", "Pods", "VIPs", "CPU", "Memory", "Disk", "Version"];
  return h("div.nodes", {}, table(columns, shown.map(row)));
}
