// The panel beside the picture: what needs attention, or everything about the selected node.

import { use } from "../api.js";
import { commands, kubectl } from "../commands.js";
import { details } from "../details.js";
import { h } from "../dom.js";
import { CHECKING, diagnosis, findingsAbout, problemsFirst } from "../findings.js";
import { age, byName, counted, nat, quantity, roles, roundTrip } from "../format.js";
import { none, when } from "../knowledge.js";
import { linked, objectLink, objectLinks } from "../links.js";
import { manifest } from "../manifest.js";
import { banner, block, card, facts, pill } from "../parts.js";
import { to } from "../route.js";
import { table } from "../table.js";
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
      objectLink("VIP", address, h("code.address", {}, address)),
      h("span.grow", {}, "on ", objectLink("Node", node)),
      h("time", {}, age(since)),
    ),
    h("p", {}, objectLinks("Service", services), reason && linked(`: ${reason}`, { kind: "Service" })),
    problem && h("p.problem", {}, linked(problem)),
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
        h("span.grow", {}, objectLink("Node", pair.a), " ↔ ", objectLink("Node", pair.b)),
        pill(TONES[pair.state], linked(describe(pair))),
      ),
      h("p", {}, linked(pair.why)),
    );
  const groupItem = (/** @type {Group} */ { node, state, pairs: own }) => {
    const cause = nodes.filter(({ name }) => name === node).map(nat);
    const path = state === "relayed" ? `via ${relaysOf(own).join(", ")}` : own[0].why;
    return h(
      "li",
      { key: `${node}: ${state}` },
      h(
        "div.line",
        {},
        h("span.grow", {}, objectLink("Node", node)),
        pill(TONES[state], `${own.length} pairs ${state}`),
      ),
      h("p", {}, linked([...cause, path].filter(Boolean).join("; "))),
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
      when(diagnosis(), ({ findings }) => problemsFirst(findings, limit), CHECKING),
    ),
    paths.length > 0 && card("Paths that are not direct", null, firstItems(paths, "item")),
    card(
      "Latest VIP placements",
      h("a.more", { href: to("vips") }, "All VIPs"),
      newest.length
        ? firstItems(newest.map(vipItem), "VIP")
        : none(notices, "VipAddress", "No VIP is assigned to a node."),
    ),
  ];
}

/** @param {ClusterNode} node @param {Cluster} cluster @param {Link[]} pairs @param {PairMetrics} metrics @param {Child} close */
export function nodePanel(node, cluster, pairs, metrics, close) {
  const { name } = node;
  const own = pairs.filter((pair) => endsAt(pair, name));
  const vips = cluster.vips.filter((vip) => vip.node === name);
  const peerOf = (/** @type {Link} */ pair) => (pair.a === name ? pair.b : pair.a);
  /** @param {string} title @param {PairMetrics["traffic"]} measure @param {(value: number) => string} format */
  const figure = (title, measure, format) => {
    const number = (/** @type {Link} */ pair) => (pair.state === "direct" ? measure(name, peerOf(pair)) : undefined);
    return {
      title,
      class: "number",
      number,
      cell: (/** @type {Link} */ pair) => [number(pair)].map((value) => value !== undefined && format(value)),
    };
  };
  /** @type {import("../table.js").Column<Link>[]} */
  const columns = [
    { title: "Node", class: "names", cell: (pair) => objectLink("Node", peerOf(pair)) },
    {
      title: "Path",
      cell: (pair) => [
        pill(TONES[pair.state], linked(describe(pair, name))),
        pair.label && h("div.muted", {}, pair.label),
      ],
    },
    figure("Latency", metrics.roundTrip, roundTrip),
    figure("Traffic", metrics.traffic, (value) => quantity(value, "B/s")),
  ];
  const exceptionsFirst = own.toSorted(
    (a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state) || byName(peerOf(a), peerOf(b)),
  );
  return card(
    name,
    [node.ready ? pill("good", "ready") : pill("bad", node.state), close],
    findingsAbout(`Node ${name}`, { otherwise: node.evidence && banner("bad", node.evidence) }),
    facts([
      ["Roles", roles(node).join(", ")],
      ["Addresses", node.addresses.join("\n")],
      ["In the mesh", node.meshAddresses.join("\n")],
      ["Pod networks", node.podNetworks.join("\n")],
      ["NAT", node.inMesh && `${nat(node) || "unknown"}: ${node.natMessage}`],
      ["Pods", node.pods !== null && h("a", { href: to("workloads", { node: name }) }, counted(node.pods, "pod"))],
      ["Version", node.version],
    ]),
    vips.length > 0 && block("VIPs", firstItems(vips.map(vipItem), "VIP")),
    own.length > 0 &&
      block(
        "Other nodes",
        h(
          "div.peers",
          {},
          table("peers", columns, exceptionsFirst, (pair) => ({ key: peerOf(pair), title: pair.why })),
        ),
      ),
    details("Node", "", name),
    manifest("Node", "", name),
    commands("Node", "", name, [drain(name), ["End a drain", kubectl("", "uncordon", name)]]),
  );
}

/** It has the flags that lose data only if the node's pods need them, and names those pods. @param {string} node @returns {import("../commands.js").Command} */
function drain(node) {
  const workloads = use("workloads", 3).data?.workloads;
  /** @param {(pod: Pod) => boolean} matches */
  const keys = (matches) =>
    (workloads ?? []).flatMap(({ kind, namespace, pods }) => {
      const evicted =
        kind === "DaemonSet" || kind === "Node" ? [] : pods.filter((pod) => pod.node === node && !pod.hasEnded);
      return evicted.filter(matches).map(({ name }) => `${namespace}/${name}`);
    });
  const [unmanaged, withFiles] = [keys((pod) => !pod.controller), keys((pod) => pod.hasEmptyDir)];
  const flags = [unmanaged.length ? "--force" : [], withFiles.length ? "--delete-emptydir-data" : []].flat();
  const note = [
    unmanaged.length > 0 && ["No controller recreates ", objectLinks("Pod", unmanaged), ". "],
    withFiles.length > 0 && ["This erases the emptyDir volumes of ", objectLinks("Pod", withFiles), "."],
  ];
  return ["Drain", workloads && kubectl("", "drain", node, "--ignore-daemonsets", ...flags), flags.length > 0 && note];
}
