// The panel beside the picture: what needs attention, or everything about the selected node.

import { use } from "../api.js";
import { commands } from "../commands.js";
import { manifest } from "../manifest.js";
import { h } from "../dom.js";
import { diagnosis, findingList, findingsAbout } from "../findings.js";
import { age, byName, counted, nat, quantity, roles, roundTrip } from "../format.js";
import { banner, block, card, closeLink, details, empty, facts, missing, nodeLink, pill, when } from "../parts.js";
import { to } from "../route.js";
import { TONES, describe, endsAt, groupPairs, relaysOf } from "./pairs.js";

/** @import { Group } from "./pairs.js" */
/** @import { PairMetrics } from "../metrics.js" */

const MAX_ITEMS = 5;
const MAX_FINDINGS = { narrow: 4, wide: 20 };
/** The states of a pair, the worst first. */
const STATES = ["broken", "relayed", "unknown", "direct"];

/** @param {Child[]} items @param {string} noun */
function firstItems(items, noun) {
  const rest = items.length - MAX_ITEMS;
  return h(
    "ul.items",
    {},
    items.slice(0, MAX_ITEMS),
    rest > 0 && h("li.muted", {}, `and ${counted(rest, `more ${noun}`)}`),
  );
}

/** @param {Vip} vip */
function vipItem({ address, services, node, reason, since, problem }) {
  return h(
    "li",
    { key: address },
    h(
      "div.line",
      {},
      h("code.address", {}, address),
      h("span.grow", {}, "on ", nodeLink(node)),
      h("time", {}, age(since)),
    ),
    h("p", {}, services.join(", "), reason && `: ${reason}`),
    problem && h("p.problem", {}, problem),
  );
}

/** @param {Cluster} cluster @param {boolean} isWide */
export function summaryPanel({ nodes, links, vips, notices }, isWide) {
  const limit = isWide ? MAX_FINDINGS.wide : MAX_FINDINGS.narrow;
  const down = nodes.filter((node) => !node.ready);
  const groups = groupPairs(links, new Set(down.map(({ name }) => name)));
  const grouped = new Set(groups.flatMap((group) => group.pairs));
  // A node that is down explains all of its pairs.
  const others = links.filter((pair) => !grouped.has(pair) && !down.some(({ name }) => endsAt(pair, name)));
  const pairItem = (/** @type {Link} */ pair) =>
    h(
      "li",
      { key: `${pair.a} ${pair.b}` },
      h(
        "div.line",
        {},
        h("span.grow", {}, nodeLink(pair.a), " ↔ ", nodeLink(pair.b)),
        pill(TONES[pair.state], describe(pair)),
      ),
      h("p", {}, pair.why),
    );
  const groupItem = (/** @type {Group} */ { node, state, pairs: own }) => {
    const cause = nodes.filter(({ name }) => name === node).map(nat);
    const path = state === "relayed" ? `via ${relaysOf(own).join(", ")}` : own[0].why;
    return h(
      "li",
      { key: `${node}: ${state}` },
      h("div.line", {}, h("span.grow", {}, nodeLink(node)), pill(TONES[state], `${own.length} pairs ${state}`)),
      h("p", {}, [...cause, path].filter(Boolean).join("; ")),
    );
  };
  const paths = STATES.flatMap((wanted) => [
    ...groups.filter(({ state }) => state === wanted).map(groupItem),
    ...others.filter(({ state }) => state === wanted).map(pairItem),
  ]);
  const newest = vips.toSorted((a, b) => (b.since ?? 0) - (a.since ?? 0));
  return [
    card(
      "Needs attention",
      h("a.more", { href: to("doctor") }, "All findings"),
      when(diagnosis(), ({ findings }) => [
        findingList(findings.slice(0, limit)) || empty("No problems found."),
        findings.length > limit && empty(`and ${counted(findings.length - limit, "more finding")}`),
      ]),
    ),
    paths.length > 0 && card("Paths that are not direct", null, firstItems(paths, "item")),
    card(
      "Latest VIP placements",
      h("a.more", { href: to("vips") }, "All VIPs"),
      newest.length
        ? firstItems(newest.map(vipItem), "VIP")
        : empty(missing(notices, "VipAddress") ?? "No VIP is assigned to a node."),
    ),
  ];
}

/** @param {ClusterNode} node @param {Cluster} cluster @param {Link[]} pairs @param {PairMetrics} metrics */
export function nodePanel(node, cluster, pairs, metrics) {
  const { name } = node;
  const own = pairs.filter((pair) => endsAt(pair, name));
  const vips = cluster.vips.filter((vip) => vip.node === name);
  const peerOf = (/** @type {Link} */ pair) => (pair.a === name ? pair.b : pair.a);
  const row = (/** @type {Link} */ pair) => {
    const peer = peerOf(pair);
    const [time, traffic] = pair.state === "direct" ? [metrics.roundTrip(name, peer), metrics.traffic(name, peer)] : [];
    return h(
      "tr",
      { key: peer, title: pair.why },
      h("td", {}, nodeLink(peer)),
      h("td", {}, pill(TONES[pair.state], describe(pair, name)), pair.label && h("div.muted", {}, pair.label)),
      h("td.number", {}, time !== undefined && roundTrip(time)),
      h("td.number", {}, traffic !== undefined && quantity(traffic, "B/s")),
    );
  };
  const exceptionsFirst = own.toSorted(
    (a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state) || byName(peerOf(a), peerOf(b)),
  );
  return card(
    name,
    [node.ready ? pill("good", "ready") : pill("bad", node.state), closeLink({ node: "" })],
    findingList(findingsAbout(`Node ${name}`)) || (node.evidence && banner("bad", node.evidence)),
    facts([
      ["Roles", roles(node).join(", ")],
      ["Addresses", node.addresses.join("\n")],
      ["Pod networks", node.podNetworks.join("\n")],
      ["NAT", node.inMesh && `${nat(node) || "unknown"}: ${node.natMessage}`],
      ["Pods", node.pods !== null && h("a", { href: to("workloads", { node: name }) }, counted(node.pods, "pod"))],
      ["Version", node.version],
    ]),
    vips.length > 0 && block("VIPs", firstItems(vips.map(vipItem), "VIP")),
    own.length > 0 &&
      block("Other nodes", h("div.peers.scroll", {}, h("table", {}, h("tbody", {}, exceptionsFirst.map(row))))),
    details(use("details", 2, { kind: "Node", name })),
    manifest("Node", "", name),
    commands("Node", "", name),
  );
}
