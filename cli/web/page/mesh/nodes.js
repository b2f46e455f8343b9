// Draws the nodes of the mesh, and the VIPs beside them. A VIP is one element for its whole life, so it glides when it moves.

import { h } from "../dom.js";
import { problemOf } from "../findings.js";
import { counted, nat, roles, shortened } from "../format.js";
import { changed } from "../route.js";
import { xy } from "./layout.js";
import { TONES } from "./pairs.js";

/** @import { Layout, Place } from "./layout.js" */
/** @import { Group } from "./pairs.js" */

const ICONS = {
  server: "M-9-9h18v7.5h-18zM-9 1.5h18v7.5h-18zM-5.5-5.25h1M-5.5 5.25h1",
  home: "M-10 0 0-9l10 9M-7-2v11h14v-11M-2 9v-5.5h4v5.5",
  machine: "M0-10l9 5v10l-9 5-9-5v-10zM-9-5l9 5 9-5M0 0v10",
};
/** The most lines of VIPs at a node. With more VIPs, the last line counts the rest. */
const VIP_LINES = 3;
const VIP_HEIGHT = 22;

/** @param {ClusterNode} node */
function isBehindNat(node) {
  return !["Open", "Unknown"].includes(node.nat);
}

/** @param {ClusterNode} node */
function caption(node) {
  if (!node.ready) return node.state;
  const words = [...roles(node), isBehindNat(node) && nat(node)].filter(Boolean);
  return [...words, words.length < 2 && node.pods !== null && counted(node.pods, "pod")].filter(Boolean).join(" · ");
}

/** Where a node's name starts, relative to the node, and to which side it extends. @param {Place} place */
function anchor({ side }) {
  return {
    above: { x: 0, y: -56, align: 0 },
    below: { x: 0, y: 42, align: 0 },
    left: { x: -38, y: -8, align: -1 },
    right: { x: 38, y: -8, align: 1 },
  }[side];
}

/** @param {ClusterNode} node @param {Place} place */
function detailedLabel(node, place) {
  const { x, y, align } = anchor(place);
  return h(
    "g.label",
    { "text-anchor": ["end", "middle", "start"][align + 1] },
    h("text.name", { x, y }, shortened(node.name, 17)),
    h("text.caption", { x, y: y + 17 }, caption(node)),
  );
}

/** Along the radius, and never upside down. @param {ClusterNode} node @param {Place} place @param {number} distance */
function radialLabel(node, { angle }, distance) {
  const left = Math.cos(angle) < -0.001;
  const turn = ((angle * 180) / Math.PI + (left ? 180 : 0)).toFixed(1);
  const props = { transform: `rotate(${turn})`, x: left ? -distance : distance, "text-anchor": left ? "end" : "start" };
  return h("text.name", props, shortened(node.name, 12));
}

/**
 * @param {ClusterNode[]} nodes @param {Layout} layout @param {string} selected
 * @param {(name: string) => void} point Called with the node under the pointer or with the focus, and with "" after it.
 * @param {Group[]} groups Their nodes get the colour of their pairs.
 */
export function drawNodes(nodes, layout, selected, point, groups) {
  const byName = new Map(nodes.map((node) => [node.name, node]));
  const tabStop = byName.has(selected) ? selected : layout.places.keys().next().value;
  const { radius, detailed } = layout;
  return [...layout.places].map(([name, place]) => {
    const node = /** @type {ClusterNode} */ (byName.get(name));
    const group = groups.find((group) => group.node === name);
    const tone = !node.ready ? "bad" : group ? TONES[group.state] : problemOf(`Node ${name}`) ? "warn" : "good";
    const [enter, leave] = [() => point(name), () => point("")];
    const important = node.relay || tone !== "good" || name === selected;
    return h(
      "a.node",
      {
        key: name,
        class: [tone, name === selected && "selected", node.relay && "relay"],
        href: changed({ node: name === selected ? "" : name }),
        tabindex: name === tabStop ? 0 : -1,
        "data-node": name,
        ...{ onpointerenter: enter, onpointerleave: leave, onfocus: enter, onblur: leave },
      },
      h(
        "g",
        { transform: `translate(${xy(place)})` },
        h("title", {}, [name, caption(node)].filter(Boolean).join(": ")),
        h("circle.halo", { r: radius + (detailed ? 10 : 4) }),
        isBehindNat(node) && h("circle.nat", { r: radius + (detailed ? 6 : 2.5) }),
        h("circle.disc", { r: radius }),
        detailed && h("path.icon", { d: ICONS[node.server ? "server" : isBehindNat(node) ? "home" : "machine"] }),
        detailed ? detailedLabel(node, place) : (layout.labelled || important) && radialLabel(node, place, radius + 7),
      ),
    );
  });
}

/** @param {Vip[]} vips @param {Layout} layout */
export function drawVips(vips, layout) {
  /** @type {Map<string, Vip[]>} */
  const byNode = new Map();
  for (const vip of vips) byNode.get(vip.node)?.push(vip) ?? byNode.set(vip.node, [vip]);
  return vips.map((vip) => {
    const [place, siblings] = [layout.places.get(vip.node), byNode.get(vip.node) ?? []];
    if (!place) return null;
    const position = siblings.indexOf(vip);
    const line = Math.min(position, VIP_LINES - 1);
    const counts = line === VIP_LINES - 1 && siblings.length > VIP_LINES;
    const text = counts ? `+${siblings.length - line} more` : shortened(vip.address, 20);
    const { x, y, shape } = layout.detailed ? chip(text, place, line) : diamond(place, line, layout.radius);
    return h(
      "g.vip",
      {
        key: vip.address,
        class: [!vip.ready && "pending", position > line && "hidden"],
        style: { transform: `translate(${x.toFixed(1)}px, ${y.toFixed(1)}px)` },
        "data-vip": vip.address,
        "data-on": vip.node,
      },
      h(
        "title",
        {},
        [`${vip.address} of ${vip.services.join(", ")}`, vip.reason, vip.problem].filter(Boolean).join("\n"),
      ),
      position === line && shape,
    );
  });
}

/** @param {string} text @param {Place} place @param {number} line */
function chip(text, place, line) {
  const width = text.length * 6.7 + 16;
  const { x, y, align } = anchor(place);
  const down = place.side === "above" ? -22 - line * VIP_HEIGHT : 38 + line * VIP_HEIGHT;
  const shape = [h("rect", { x: -width / 2, y: -9.5, width, height: 19, rx: 6 }), h("text", {}, text)];
  return { x: place.x + x + (align * width) / 2, y: place.y + y + down, shape };
}

/** Inside the ring. @param {Place} place @param {number} line @param {number} radius */
function diamond({ x, y, angle }, line, radius) {
  const distance = radius + 10 + line * 10;
  return {
    x: x - Math.cos(angle) * distance,
    y: y - Math.sin(angle) * distance,
    shape: h("path", { d: "M0-4.5l4.5 4.5-4.5 4.5-4.5-4.5z" }),
  };
}
