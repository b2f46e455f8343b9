// Draws the pairs of the mesh: a line if direct, a path through the relays if relayed, a crossed line if broken.

import { h } from "../dom.js";
import { counted, quantity, roundTrip, shortened } from "../format.js";
import { between, xy } from "./layout.js";
import { TONES, describe, endsAt, relaysOf } from "./pairs.js";

/** @import { Layout } from "./layout.js" */
/** @import { Group } from "./pairs.js" */
/** @import { PairMetrics } from "../metrics.js" */

/** With more pairs than this (24 nodes), direct ones are drawn only for the node in focus. */
export const MAX_DRAWN_PAIRS = 276;
/** With more pairs than this (5 nodes), direct ones have their figures only at the node in focus. */
const MAX_LABELLED_PAIRS = 10;
/** In bytes a second. The mesh's own probes stay below it. */
const BUSY = 20_000;

/**
 * @param {Link[]} pairs @param {Layout} layout @param {PairMetrics} metrics
 * @param {string} focus The node that is selected or pointed at, if any.
 * @param {Set<string>} down The nodes that are not ready. Their pairs are faint, so that other faults stand out.
 * @param {Group[]} groups A relayed one is drawn as one line to each of its relays, unless its node is in focus.
 */
export function drawLinks(pairs, layout, metrics, focus, down, groups) {
  const isDown = (/** @type {Link} */ pair) => down.has(pair.a) || down.has(pair.b);
  const grouped = new Set(groups.flatMap((group) => group.pairs));
  const isFaint = (/** @type {Link} */ pair) => isDown(pair) || grouped.has(pair);
  const at = (/** @type {string} */ name) => layout.places.get(name) ?? layout.centre;
  const inFocus = (/** @type {Link} */ pair) => endsAt(pair, focus) || pair.via.includes(focus);
  const bundles = groups.filter(({ state }) => state === "relayed");
  const bundled = new Set(bundles.flatMap((group) => group.pairs));
  const exceptions = pairs.filter((pair) => pair.state !== "direct" && (!bundled.has(pair) || endsAt(pair, focus)));
  const faults = exceptions.filter((pair) => pair.state !== "unknown" && !isDown(pair));
  const direct = pairs.filter((pair) => pair.state === "direct" && (pairs.length <= MAX_DRAWN_PAIRS || inFocus(pair)));

  /** On a ring of many nodes, chords bend inwards to part from it. @param {Point} a @param {Point} b */
  const chord = (a, b) => `M${xy(a)}Q${xy(between(between(a, b), layout.centre, layout.detailed ? 0 : 0.55))} ${xy(b)}`;

  /** Its legs bend towards the failed path, to stand clear of the direct pairs with the relay. @param {Link} pair */
  const detour = ({ a, b, via }) => {
    const stops = [a, ...via, b].map(at);
    const towards = layout.detailed ? between(at(a), at(b)) : layout.centre;
    const leg = (/** @type {Point} */ stop, /** @type {number} */ index) =>
      `Q${xy(between(between(stops[index], stop), towards, layout.detailed ? 0.4 : 0.7))} ${xy(stop)}`;
    return `M${xy(stops[0])}${stops.slice(1).map(leg).join("")}`;
  };

  /** @param {Link} pair */
  const line = (pair) => {
    const { a, b, state } = pair;
    const traffic = state === "direct" ? (metrics.traffic(a, b) ?? 0) : 0;
    const path = state === "relayed" ? detour(pair) : chord(at(a), at(b));
    const style = { "--traffic": traffic > BUSY ? Math.min(3, 0.5 + Math.log10(traffic / BUSY)).toFixed(1) : "0" };
    return h(
      "g.link",
      {
        key: `${a} ${b}`,
        class: [state, TONES[state], isFaint(pair) && "faint", focus && (inFocus(pair) ? "focus" : "dim")],
        "data-pair": `${a} ${b}`,
        "data-via": pair.via.join(" "),
      },
      h("title", {}, `${a} – ${b}: ${describe(pair)}`, pair.why && `; ${pair.why}`),
      state === "relayed" && layout.detailed && h("path.failed", { d: chord(at(a), at(b)) }),
      h("path.route", { d: path, style }),
      layout.detailed && traffic > BUSY && h("path.flow", { d: path, style }),
    );
  };

  /** @param {Group} group */
  const bundle = ({ node, pairs: own }) =>
    relaysOf(own).map((relay) =>
      h(
        "g.link.relayed.warn.bundle",
        { key: `${node} via ${relay}`, class: focus && focus !== relay && "dim" },
        h("title", {}, `${node}: ${counted(own.filter(({ via }) => via.includes(relay)).length, "pair")} via ${relay}`),
        h("path.route", { d: chord(at(node), at(relay)) }),
      ),
    );

  /** @param {Link} pair */
  const figures = ({ a, b }) => {
    const [time, traffic] = [metrics.roundTrip(a, b), metrics.traffic(a, b) ?? 0];
    return [time !== undefined && roundTrip(time), traffic > BUSY && quantity(traffic, "B/s")]
      .filter(Boolean)
      .join(" · ");
  };

  /** @param {Link} pair */
  const label = (pair) => {
    const text = pair.state === "direct" ? figures(pair) : shortened(describe(pair), 26);
    const [near, far] = pair.b === focus ? [at(pair.b), at(pair.a)] : [at(pair.a), at(pair.b)];
    // Diameters would all have their labels at the centre, and the lines of one node are furthest apart at their ends.
    const middle = between(near, far);
    const central = pairs.length > 1 && Math.hypot(middle.x - layout.centre.x, middle.y - layout.centre.y) < 1;
    const width = text.length * 6.6 + 14;
    return (
      text &&
      h(
        "g.figure",
        {
          key: `${pair.a} ${pair.b}`,
          class: pair.state !== "direct" && TONES[pair.state],
          transform: `translate(${xy(between(near, far, central ? 0.7 : 0.5))})`,
        },
        h("rect", { x: -width / 2, y: -10, width, height: 20, rx: 10 }),
        h("text", {}, text),
      )
    );
  };

  const isLabelled = (/** @type {Link} */ pair) => {
    if (focus) return endsAt(pair, focus);
    if (pair.state !== "direct") return faults.length <= MAX_LABELLED_PAIRS && faults.includes(pair);
    return pairs.length <= MAX_LABELLED_PAIRS || (metrics.traffic(pair.a, pair.b) ?? 0) > BUSY;
  };
  const drawn = [...direct, ...exceptions];
  const total = [h("tspan", {}, pairs.length.toLocaleString("en")), h("tspan", { x: 0, y: 26 }, "pairs, all direct")];
  return [
    pairs.length > 0 &&
      !drawn.length &&
      !bundles.length &&
      h("text.total", { y: -6, transform: `translate(${xy(layout.centre)})` }, total),
    h("g.links", {}, drawn.map(line), bundles.flatMap(bundle)),
    h("g.figures", {}, layout.detailed && drawn.filter(isLabelled).map(label)),
  ];
}
