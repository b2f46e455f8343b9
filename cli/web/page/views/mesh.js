// The overview: six figures, the picture of the mesh with its VIPs, and a panel beside it. What is broken gets the room.

import { h } from "../dom.js";
import { countFindings } from "../findings.js";
import { missing, none, notices } from "../knowledge.js";
import { layout } from "../mesh/layout.js";
import { MAX_DRAWN_PAIRS, drawLinks } from "../mesh/links.js";
import { drawNodes, drawVips } from "../mesh/nodes.js";
import { allPairs, groupPairs } from "../mesh/pairs.js";
import { nodePanel, summaryPanel } from "../mesh/panel.js";
import { NO_PAIR_METRICS, pairMetrics } from "../metrics.js";
import { arrowKeys } from "../parts.js";
import { measured, redraw } from "../redraw.js";
import { parameter } from "../route.js";
import { closeLink, selection } from "../selection.js";
import { objectPanel } from "./object.js";
import { tiles } from "./tiles.js";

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
  const hasPicture = missing(cluster.notices, "Node") !== "Forbidden";
  const findingsLead =
    !node && (!hasPicture || (isMeshWell && countFindings(({ severity }) => severity !== "unchecked") > 0));
  const [chosen, close] = [parameter("node"), closeLink({ node: "" })];
  const panel = () => (node ? nodePanel(node, cluster, pairs, metrics, close) : objectPanel("Node", "", chosen, close));
  const canvas = h("div.canvas", { after: size.observe }, picture(cluster, pairs, metrics, selected));
  return [
    notices(cluster.notices),
    tiles(cluster, pairs),
    h(
      "div.split",
      { class: hasPicture ? findingsLead && !chosen && "findings-lead" : "single" },
      hasPicture && h("section.card.mesh", {}, canvas, legend(pairs, metrics)),
      chosen ? selection(chosen, panel()) : h("aside", {}, summaryPanel(cluster, findingsLead)),
    ),
  ];
}

/** @param {Cluster} cluster @param {Link[]} pairs @param {PairMetrics} metrics @param {string} selected */
function picture({ nodes, links, vips, notices }, pairs, metrics, selected) {
  if (!nodes.length) return none(notices, "Node", "No node has joined yet.");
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
      onkeydown: arrowKeys("a.node", 1),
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
