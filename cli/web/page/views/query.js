// A PromQL query over a range of time, as a chart.

import { use } from "../api.js";
import { chart } from "../chart.js";
import { h } from "../dom.js";
import { when } from "../knowledge.js";
import { NO_METRICS } from "../metrics.js";
import { banner, card, choice, empty } from "../parts.js";
import { change, changed, parameter } from "../route.js";

const EXAMPLES = [
  ["Round trips (ms)", "avg by (node) (litek8s_overlay_peer_rtt_milliseconds)"],
  ["Mesh traffic (B/s)", "sum by (node) (rate(litek8s_overlay_peer_transmit_bytes_total[1m]))"],
  ["CPU of pods (cores)", "topk(8, sum by (namespace, pod) (rate(pod_cpu_usage_seconds_total[1m])))"],
  ["Memory of pods (B)", "topk(8, sum by (namespace, pod) (pod_memory_working_set_bytes))"],
  ["API requests (1/s)", "sum by (verb) (rate(apiserver_request_total[1m]))"],
  ["VIPs by node", "sum by (node) (litek8s_agent_vips)"],
];
/** In minutes; the empty one is the default. */
const RANGES = [
  ["5", "Last 5 minutes"],
  ["", "Last 15 minutes"],
  ["60", "Last hour"],
  ["120", "Last 2 hours"],
];
const DEFAULT_MINUTES = 15;
/** The servers collect every 15 s. */
const MIN_STEP = 15;
const MAX_POINTS = 240;

/** @param {SubmitEvent & { target: HTMLFormElement }} event */
function onsubmit(event) {
  event.preventDefault();
  change({ query: String(new FormData(event.target).get("query")).trim() });
}

export function queryView() {
  const query = parameter("query") || EXAMPLES[0][1];
  const seconds = (Number(parameter("minutes")) || DEFAULT_MINUTES) * 60;
  const step = Math.max(MIN_STEP, seconds / MAX_POINTS);
  const range = () => {
    const end = Math.ceil(Date.now() / 1000 / step) * step;
    return { start: String(end - seconds), end: String(end) };
  };
  const answer = use("query_range", 10, { query, step: String(step), seconds: String(seconds) }, range);
  const names = use("metric_names", 60).data?.data ?? [];
  const { start, end } = range();
  const result = (/** @type {Routes["query_range"]} */ { data, warnings = [] }) => [
    warnings.map((warning) => banner("warn", warning)),
    data.result.length
      ? chart(data.result, { start: Number(start), end: Number(end), step })
      : empty("No series matches in this range."),
  ];
  return card(
    "Query",
    choice("Range", "minutes", RANGES),
    h(
      "form.query",
      { onsubmit },
      h("input", {
        name: "query",
        value: query,
        list: "metric-names",
        "aria-label": "PromQL",
        spellcheck: "false",
        autocomplete: "off",
      }),
      h("button", {}, "Run"),
      h(
        "datalist",
        { id: "metric-names" },
        names.map((name) => h("option", { value: name })),
      ),
    ),
    h(
      "div.examples",
      {},
      EXAMPLES.map(([title, text]) =>
        h("a", { href: changed({ query: text }), "aria-current": text === query && "true" }, title),
      ),
    ),
    when(answer, result, { absent: NO_METRICS }),
  );
}
