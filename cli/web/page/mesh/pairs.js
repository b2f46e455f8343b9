// All pairs of the mesh. The API lists those that are not direct, and the direct ones whose kind it knows.

import { byName } from "../format.js";

/** @param {Cluster} cluster @returns {Link[]} */
export function allPairs({ nodes, links, paths }) {
  /** @type {Link[]} */
  const direct = paths.map((path) => ({ ...path, state: "direct", via: [] }));
  const listed = new Map([...direct, ...links].map((link) => [`${link.a} ${link.b}`, link]));
  const names = nodes.filter((node) => node.inMesh).map((node) => node.name);
  return names.flatMap((a, index) =>
    names.slice(index + 1).map((b) => listed.get(`${a} ${b}`) ?? { a, b, state: "direct", via: [], why: "" }),
  );
}

/** @param {Link[]} pairs @param {Link["state"]} state */
export function countOf(pairs, state) {
  return pairs.filter((pair) => pair.state === state).length;
}

/** @param {Link} pair @param {string} node */
export function endsAt(pair, node) {
  return pair.a === node || pair.b === node;
}

/** @type {Record<Link["state"], Tone>} */
export const TONES = { direct: "good", relayed: "warn", broken: "bad", unknown: "idle" };

/** @param {Link} pair @param {string} from The end from which the relays are listed. */
export function describe({ a, state, via }, from = a) {
  return state === "relayed" ? `via ${(from === a ? via : via.toReversed()).join(", ")}` : state;
}

/** A node with fewer relayed or broken pairs than this has no group. */
const MIN_GROUP = 5;

/**
 * @typedef {object} Group All pairs of one node that have one state. That node is their likely cause.
 * @property {string} node
 * @property {Link["state"]} state
 * @property {Link[]} pairs
 */

/**
 * The nodes that account for most broken and relayed pairs, broken first. One symmetric NAT among 100 nodes makes 99 pairs.
 * @param {Link[]} links @param {Set<string>} down The nodes that are not ready, whose pairs need no other cause.
 * @returns {Group[]}
 */
export function groupPairs(links, down) {
  return /** @type {const} */ (["broken", "relayed"]).flatMap((state) => {
    const all = links.filter((pair) => pair.state === state && !down.has(pair.a) && !down.has(pair.b));
    /** @type {Group[]} */
    const groups = [];
    for (let rest = all; rest.length >= MIN_GROUP; ) {
      /** @type {Map<string, number>} */
      const counts = new Map();
      for (const end of rest.flatMap(({ a, b }) => [a, b])) counts.set(end, (counts.get(end) ?? 0) + 1);
      const [node, count] = [...counts].reduce((most, next) => (next[1] > most[1] ? next : most));
      if (count < MIN_GROUP) break;
      groups.push({ node, state, pairs: all.filter((pair) => endsAt(pair, node)) });
      rest = rest.filter((pair) => !endsAt(pair, node));
    }
    return groups;
  });
}

/** The relays of these pairs. @param {Link[]} pairs */
export function relaysOf(pairs) {
  return [...new Set(pairs.flatMap((pair) => pair.via))].sort(byName);
}
