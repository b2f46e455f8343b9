// All pairs of the mesh. The API lists only those that are not direct.

/** @param {Cluster} cluster @returns {Link[]} */
export function allPairs({ nodes, links }) {
  const listed = new Map(links.map((link) => [`${link.a} ${link.b}`, link]));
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
