// Where nodes stand: on a ring in the order of their names, so that a change of state moves nothing.

import { byName } from "../format.js";

/**
 * @typedef {object} Place
 * @property {number} x
 * @property {number} y
 * @property {number} angle From the centre, in radians; 0 is to the right.
 * @property {"above" | "below" | "left" | "right"} side Where its label goes in a detailed picture.
 *
 * @typedef {object} Layout
 * @property {boolean} detailed Whether there is room for a caption and VIPs with their addresses at each node.
 * @property {boolean} labelled Whether there is room for every name.
 * @property {number} radius Of a node.
 * @property {Point} centre
 * @property {Map<string, Place>} places
 */

/** Below this width in pixels, no label fits beside the ring. */
const NARROW = 640;

/** @param {string[]} names @param {number} width @param {number} height @returns {Layout} */
export function layout(names, width, height) {
  const count = names.length;
  const narrow = width < NARROW;
  const detailed = count <= (narrow ? 4 : height < 620 ? 7 : 10);
  const centre = { x: width / 2, y: height / 2 };
  const round = Math.min(width, height) / 2 - (narrow ? 80 : 96);
  let radii = { x: round, y: round };
  if (detailed) {
    // The margins hold a label with its VIPs. Up to five nodes in a wide picture have the lower labels beside them.
    const [top, bottom] = [144, !narrow && count <= 5 ? 104 : 130];
    const y = (height - top - bottom) / 2;
    centre.y = top + y;
    radii = { x: Math.min(width / 2 - (narrow ? 62 : 190), y * 1.7), y };
  }
  // Two and four nodes look better level than upright.
  const first = -Math.PI / 2 - (detailed && count % 2 === 0 ? Math.PI / count : 0);
  const sorted = names.toSorted(byName);
  const angles = sorted.map((_, index) => first + (2 * Math.PI * index) / count);
  // With an odd number, the lowest nodes are nearer to the centre than the highest one.
  const lowest = detailed && count > 2 ? Math.max(...angles.map(Math.sin)) : 1;
  const highest = detailed && count > 2 ? Math.min(...angles.map(Math.sin)) : -1;
  const level = (/** @type {number} */ angle) => (2 * Math.sin(angle) - highest - lowest) / (lowest - highest);

  /** @param {number} angle @returns {Place} */
  const place = (angle) => {
    const [across, down] = count === 1 ? [0, 0] : [Math.cos(angle), level(angle)];
    const beside = !narrow && Math.abs(across) > 0.55;
    const side = beside ? (across > 0 ? "right" : "left") : down < -0.01 ? "above" : "below";
    return { x: centre.x + radii.x * across, y: centre.y + radii.y * down, angle, side };
  };
  const spacing = (2 * Math.PI * round) / count;
  return {
    detailed,
    labelled: detailed || spacing >= 11,
    radius: detailed ? 23 : Math.max(2, Math.min(narrow ? 6 : 9, spacing * 0.3)),
    centre,
    places: new Map(sorted.map((name, index) => [name, place(angles[index])])),
  };
}

/** The point at a share of the way from one point to another. @param {Point} from @param {Point} to */
export function between(from, to, share = 0.5) {
  return { x: from.x + (to.x - from.x) * share, y: from.y + (to.y - from.y) * share };
}

/** As SVG writes it. @param {Point} point */
export function xy({ x, y }) {
  return `${x.toFixed(1)} ${y.toFixed(1)}`;
}
