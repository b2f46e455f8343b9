// The overview: six figures, the picture of the mesh with its VIPs, and a panel beside it. What is broken gets the room.

import { use } from "../api.js";
import { h } from "../dom.js";
import { diagnosis, findingsWith } from "../findings.js";
import { counted } from "../format.js";
import { layout } from "../mesh/layout.js";
import { MAX_DRAWN_PAIRS, drawLinks } from "../mesh/links.js";
import { drawNodes, drawVips } from "../mesh/nodes.js";
import { allPairs, countOf, groupPairs } from "../mesh/pairs.js";
import { nodePanel, summaryPanel } from "../mesh/panel.js";
import { NO_PAIR_METRICS, pairMetrics } from "../metrics.js";
import { arrowKeys, empty, missing, notices } from "../parts.js";
import { measured, redraw } from "../redraw.js";
import { parameter, to } from "../route.js";

/** @import { PairMetrics } from "../metrics.js" */

const size = measured();
/** The node under the pointer or with the focus. */
let pointed = "";

/** @param {Cluster} cluster */
export function meshView(cluster) {
  const pairs = allPairs(cluster);
  const node = cluster.nodes.find(({ name }) => name === parameter("node"));
  const selected = node?.name ?? "";
  const few = pairs.length <= MAX_DRAWN_PAIRS;
  const metrics = pairs.length && (few || selected) ? pairMetrics(few ? "" : selected) : NO_PAIR_METRICS;
  const isMeshWell = cluster.links.length === 0 && cluster.nodes.every(({ ready }) => ready);
  const findingsLead = !node && isMeshWell && findingsWith(() => true).length > 0;
  const network = [nodesTile(cluster), meshTile(cluster, pairs), vipsTile(cluster)];
  return [
    notices(cluster.notices),
    h("div.tiles", {}, doctorTile(), workloadsTile(), network, serversTile()),
    h(
      "div.split",
      { class: findingsLead && "findings-lead" },
      h(
        "section.card.mesh",
        {},
        h("div.canvas", { after: size.observe }, picture(cluster, pairs, metrics, selected)),
        legend(pairs, metrics),
      ),
      h("aside", {}, node ? nodePanel(node, cluster, pairs, metrics) : summaryPanel(cluster, findingsLead)),
    ),
  ];
}

/** @param {Cluster} cluster @param {Link[]} pairs @param {PairMetrics} metrics @param {string} selected */
function picture({ nodes, links, vips, notices }, pairs, metrics, selected) {
  if (!nodes.length) return empty(missing(notices, "Node") ?? "No node has joined yet.");
  if (!size.width) return null;
  const plan = layout(
    nodes.map(({ name }) => name),
    size.width,
    size.height,
  );
  const down = new Set(nodes.filter((node) => !node.ready).map(({ name }) => name));
  const groups = plan.detailed ? [] : groupPairs(links, down);
  const point = (/** @type {string} */ name) => {
    pointed = name;
    redraw();
  };
  // An element that is removed gets no event to end its pointing.
  if (!document.querySelector(".node:hover, .node:focus-visible")) pointed = "";
  return h(
    "svg",
    {
      class: plan.detailed ? "detailed" : "compact",
      role: "group",
      "aria-label": "Nodes and the paths between them",
      onkeydown: arrowKeys(1),
    },
    drawLinks(pairs, plan, metrics, pointed || selected, down, groups),
    h("g.nodes", {}, drawNodes(nodes, plan, selected, point, groups)),
    // A new key, so that VIPs do not trail behind their nodes when the window is resized.
    h("g.vips", { key: `${size.width} ${size.height}` }, drawVips(vips, plan)),
  );
}

/** @param {Link[]} pairs @param {PairMetrics} metrics */
function legend(pairs, { failure }) {
  const entry = (/** @type {string} */ name, text = name) => h("li", { class: name }, text);
  const hint = () => {
    if (!pairs.length) return "No paths to show: fewer than two nodes are known to be in the mesh.";
    if (failure?.cause === "notFound") return "Latency and traffic are not available: the cluster has no query API.";
    if (failure) return `Latency and traffic are not available: ${failure.message}`;
    return pairs.length > MAX_DRAWN_PAIRS ? "Direct pairs are hidden. Point at a node to see all of its pairs." : "";
  };
  const entries = [
    ["direct", "relayed", "broken"].map((name) => entry(name)),
    entry("nat", "behind NAT"),
    entry("address", "VIP"),
  ];
  return h("footer.legend", {}, h("ul", {}, entries), h("span.muted", {}, hint()));
}

/** @param {string} view @param {string} title @param {Tone} tone @param {Child} figure @param {Child} note */
function tile(view, title, tone, figure, note) {
  return h(
    "a.tile",
    { key: title, class: tone, href: to(view) },
    h("span.title", {}, title),
    h("strong", {}, figure),
    h("span.note", {}, note),
  );
}

/** @param {number} part @param {number} whole */
function share(part, whole) {
  return [part.toLocaleString("en"), h("small", {}, ` / ${whole.toLocaleString("en")}`)];
}

/** @param {Cluster} cluster */
function nodesTile({ nodes, notices }) {
  const ready = nodes.filter((node) => node.ready).length;
  if (!nodes.length) return tile("nodes", "Nodes", "idle", "–", missing(notices, "Node") ?? "none");
  const pods =
    nodes[0].pods === null
      ? ""
      : `, ${counted(
          nodes.reduce((sum, node) => sum + (node.pods ?? 0), 0),
          "pod",
        )}`;
  return tile("nodes", "Nodes", ready === nodes.length ? "good" : "bad", share(ready, nodes.length), `ready${pods}`);
}

/** @param {Cluster} cluster @param {Link[]} pairs */
function meshTile({ notices }, pairs) {
  if (!pairs.length) return tile("mesh", "Mesh", "idle", "–", missing(notices, "Node") ?? "no pairs");
  const [direct, relayed, broken] = [countOf(pairs, "direct"), countOf(pairs, "relayed"), countOf(pairs, "broken")];
  const note = ["direct", relayed && `${relayed} relayed`, broken && `${broken} broken`].filter(Boolean).join(", ");
  return tile(
    "mesh",
    "Mesh",
    broken ? "bad" : relayed ? "warn" : direct === pairs.length ? "good" : "idle",
    share(direct, pairs.length),
    note,
  );
}

/** @param {Cluster} cluster */
function vipsTile({ vips, notices }) {
  const { length } = findingsWith(({ area }) => area === "vips");
  const found = length > 0 && counted(length, "finding");
  if (!vips.length)
    return tile("vips", "VIPs", found ? "warn" : "idle", "–", missing(notices, "VipAddress") ?? (found || "none"));
  const ready = vips.filter((vip) => vip.ready).length;
  const note = found ? `ready, ${found}` : `ready on ${counted(new Set(vips.map((vip) => vip.node)).size, "node")}`;
  return tile("vips", "VIPs", ready === vips.length && !found ? "good" : "warn", share(ready, vips.length), note);
}

/** @param {Failure | undefined} failure */
function whyNot(failure) {
  if (!failure) return "Loading…";
  return { forbidden: "Forbidden", notFound: "not litek8s servers" }[String(failure.cause)] ?? "no answer";
}

function serversTile() {
  const { data, failure } = use("servers", 3);
  if (failure || !data) return tile("nodes", "Servers", "idle", "–", whyNot(failure));
  const live = data.servers.filter((server) => server.live).length;
  const leader = data.servers.find((server) => server.role === "leader");
  const tone = !leader ? "bad" : live === data.servers.length ? "good" : "warn";
  return tile(
    "nodes",
    "Servers",
    tone,
    share(live, data.servers.length),
    leader ? `live, ${leader.name} leads` : "live, no leader",
  );
}

function workloadsTile() {
  const { data, failure } = use("workloads", 5);
  if (failure || !data) return tile("workloads", "Workloads", "idle", "–", whyNot(failure));
  const all = data.workloads;
  if (!all.length) return tile("workloads", "Workloads", "idle", "–", missing(data.notices, "Pod") ?? "none");
  const found = new Set(
    findingsWith(({ area }) => area === "runtime")
      .flatMap((one) => [one, ...(one.effects ?? [])])
      .map(({ object }) => object),
  );
  const { length } = all.filter(({ kind, namespace, name }) => found.has(`${kind} ${namespace}/${name}`));
  if (!diagnosis().data) return tile("workloads", "Workloads", "idle", all.length, "in total");
  return length
    ? tile("workloads", "Workloads", "warn", share(all.length - length, all.length), `healthy, ${length} failing`)
    : tile("workloads", "Workloads", "good", all.length, "none is failing");
}

function doctorTile() {
  const { data, failure } = diagnosis();
  if (failure || !data) return tile("doctor", "Doctor", "idle", "–", whyNot(failure));
  const [errors, warnings, unchecked] = ["error", "warning", "unchecked"].map(
    (kind) => data.findings.filter(({ severity }) => severity === kind).length,
  );
  const noun = (errors ? "error" : warnings ? "warning" : "finding") + ((errors || warnings) === 1 ? "" : "s");
  const note = [noun, errors && warnings && counted(warnings, "warning"), unchecked && `${unchecked} unchecked`];
  const tone = errors ? "bad" : warnings ? "warn" : unchecked ? "idle" : "good";
  return tile("doctor", "Doctor", tone, errors || warnings, note.filter(Boolean).join(", "));
}
