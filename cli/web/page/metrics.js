// The figures that the views take from the servers' metrics.

import { use } from "./api.js";

export const NO_METRICS =
  "This cluster has no query API for metrics, because its servers are not litek8s or run with --monitoring false.";

/**
 * An instant query's values by the values of some labels, joined with a space.
 * @param {string} query @param {...string} labels
 * @returns {{ values: Map<string, number>, failure?: Failure }}
 */
function instant(query, ...labels) {
  const { data, failure } = use("query", 5, { query });
  const result = failure ? [] : (data?.data.result ?? []);
  const values = new Map(
    result.map(({ metric, value }) => [labels.map((name) => metric[name]).join(" "), Number(value[1])]),
  );
  return { values, failure };
}

/**
 * @typedef {object} PairMetrics
 * @property {(a: string, b: string) => number | undefined} roundTrip Of the direct path, in milliseconds.
 * @property {(a: string, b: string) => number | undefined} traffic Both directions together, in bytes a second.
 * @property {Failure} [failure]
 */

/** @param {string} node Only the pairs of this node; all pairs if it is empty. @returns {PairMetrics} */
export function pairMetrics(node) {
  const only = node ? `{node=${JSON.stringify(node)}}` : "";
  const rate = (/** @type {string} */ direction) => `rate(litek8s_overlay_peer_${direction}_bytes_total${only}[1m])`;
  const times = instant(`litek8s_overlay_peer_rtt_milliseconds${only}`, "node", "peer");
  const rates = instant(`${rate("transmit")} + ${rate("receive")}`, "node", "peer");
  /** @param {Map<string, number>} values @returns {PairMetrics["traffic"]} */
  const eitherEnd = (values) => (a, b) => values.get(`${a} ${b}`) ?? values.get(`${b} ${a}`);
  return { roundTrip: eitherEnd(times.values), traffic: eitherEnd(rates.values), failure: times.failure };
}

/** @type {PairMetrics} */
export const NO_PAIR_METRICS = { roundTrip: () => undefined, traffic: () => undefined };
