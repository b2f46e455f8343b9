// Workloads with their pods; for the selected one its pods' logs, Events, labels and annotations.

import { use } from "../api.js";
import { commands } from "../commands.js";
import { h } from "../dom.js";
import { findingList, findingsAbout } from "../findings.js";
import { age, counted, quantity } from "../format.js";
import { manifest } from "../manifest.js";
import { instant } from "../metrics.js";
import {
  block,
  card,
  choice,
  closeLink,
  details,
  empty,
  facts,
  field,
  missing,
  nodeLink,
  notices,
  pill,
  table,
  when,
} from "../parts.js";
import { changed, parameter } from "../route.js";
import { logSearch } from "./log-search.js";
import { logs } from "./logs.js";

const MAX_ROWS = 300;
const MAX_DOTS = 24;
/** @type {Record<Pod["health"], Tone>} */
const TONES = { ready: "good", waiting: "warn", failing: "bad", finished: "idle" };
/** Closes everything below a workload. */
const NO_POD = { pod: "", container: "", previous: "", find: "" };

/** @param {Workload} workload */
function id({ kind, namespace, name }) {
  return `${kind}/${namespace}/${name}`;
}

/** @param {Cluster} cluster */
export function workloadsView(cluster) {
  return when(use("workloads", 2), ({ workloads, notices: all }) => {
    const [text, namespace, node] = ["filter", "namespace", "node"].map(parameter);
    const matches = (/** @type {Workload} */ workload) =>
      (!namespace || workload.namespace === namespace) &&
      (!node || workload.pods.some((pod) => pod.node === node)) &&
      [workload, ...workload.pods].some(({ name }) => name.includes(text));
    const shown = workloads.filter(matches);
    const [chosen, pod] = ["workload", "pod"].map(parameter);
    // A link to a pod does not name its workload.
    const selected = workloads.find((one) =>
      chosen ? id(one) === chosen : one.namespace === namespace && one.pods.some(({ name }) => name === pod),
    );
    const namespaces = [...new Set([namespace, ...workloads.map((workload) => workload.namespace)])].filter(Boolean);
    const filters = [
      choice("Namespace", "namespace", [["", "All namespaces"], ...namespaces.map((name) => [name])]),
      choice("Node", "node", [["", "All nodes"], ...cluster.nodes.map(({ name }) => [name])]),
      field("Filter", "filter", "oninput"),
    ];
    const usage = podUsage();
    // Beside a panel, which shows the usage of each pod, the list has no room for it.
    const [usageColumns, listUsage] = selected ? [[], () => null] : [["CPU", "Memory"], usage];
    const rows = shown.slice(0, MAX_ROWS).map((one) => row(one, one === selected, !missing(all, "Pod"), listUsage));
    const list = card(
      "Workloads",
      filters,
      rows.length
        ? table(["Name", "Kind", "Ready", "Pods", "Restarts", ...usageColumns], rows)
        : empty(missing(all, "Pod") ?? "No workloads."),
      shown.length > MAX_ROWS && empty(`${shown.length - MAX_ROWS} more; use a filter.`),
    );
    return [
      notices(all),
      selected
        ? h("div.split.even", {}, list, h("aside.selection", {}, panel(selected, usage)))
        : h("div.split.single", {}, list),
    ];
  });
}

/** @typedef {(namespace: string, pods: Pod[]) => Child} Usage The cells with what these pods use together. */

/** @returns {Usage} */
function podUsage() {
  const cores = instant("rate(pod_cpu_usage_seconds_total[1m])", "namespace", "pod").values;
  const memory = instant("pod_memory_working_set_bytes", "namespace", "pod").values;
  return (namespace, pods) => {
    const cell = (/** @type {Map<string, number>} */ values, /** @type {(sum: number) => string} */ format) => {
      const known = pods.flatMap(({ name }) => values.get(`${namespace} ${name}`) ?? []);
      return h("td.usage", {}, known.length > 0 && format(known.reduce((sum, one) => sum + one)));
    };
    return [cell(cores, (sum) => `${Math.ceil(1000 * sum)}m`), cell(memory, (sum) => quantity(sum, "B"))];
  };
}

/** @param {Workload} workload @param {boolean} selected @param {boolean} podsKnown @param {Usage} usage */
function row(workload, selected, podsKnown, usage) {
  const { kind, namespace, name, pods } = workload;
  const dot = (/** @type {Pod} */ pod) =>
    h("span.dot", { class: TONES[pod.health], title: `${pod.name}: ${pod.status}` });
  const failing = pods.find((pod) => pod.health === "failing");
  const pull = pods.find((pod) => pod.pull)?.pull;
  const ready = pods.filter((pod) => pod.health === "ready").length;
  const wanted = workload.desired ?? pods.filter((pod) => pod.health !== "finished").length;
  const link = {
    href: changed({ workload: selected ? "" : id(workload), ...NO_POD }),
    "aria-current": selected && "true",
  };
  return h(
    "tr",
    { key: id(workload), class: selected && "selected" },
    h("td", {}, h("a.name", link, h("span.muted", {}, `${namespace}/`), name)),
    h("td.muted", {}, kind),
    h(
      "td",
      {},
      podsKnown && pill(failing ? "bad" : ready < wanted ? "warn" : wanted ? "good" : "idle", `${ready}/${wanted}`),
    ),
    h(
      "td",
      {},
      h(
        "span.dots",
        {},
        pods.slice(0, MAX_DOTS).map(dot),
        pods.length > MAX_DOTS && `+${pods.length - MAX_DOTS}`,
        failing && h("span.problem", {}, failing.status),
        !failing && pull && h("span.muted", { title: pull }, `pulling ${/\d+%/.exec(pull)?.[0] ?? ""}`),
      ),
    ),
    h("td", {}, podsKnown && pods.reduce((sum, pod) => sum + pod.restarts, 0)),
    usage(namespace, pods),
  );
}

/** @param {Workload} workload @param {Usage} usage */
function panel({ kind, namespace, name, schedule, desired, pods }, usage) {
  const pod =
    pods.find((pod) => pod.name === parameter("pod")) ?? pods.find((pod) => pod.health === "failing") ?? pods.at(0);
  const podRow = (/** @type {Pod} */ one) =>
    h(
      "tr",
      { key: one.name, class: one === pod && "selected" },
      h(
        "td",
        {},
        h("a.name", { href: changed({ ...NO_POD, pod: one.name }), "aria-current": one === pod && "true" }, one.name),
      ),
      h("td", {}, pill(TONES[one.health], one.status)),
      h("td", {}, one.node && nodeLink(one.node)),
      h("td", {}, h("code", {}, one.address)),
      usage(namespace, [one]),
      h("td.muted", { title: counted(one.restarts, "restart") }, age(one.created)),
    );
  return card(
    name,
    [h("span.muted", {}, `${kind} in ${namespace}`), closeLink({ workload: "", ...NO_POD })],
    findingList(findingsAbout(`${kind} ${namespace}/${name}`), 0),
    facts([
      ["Schedule", schedule],
      ["Images", [...new Set(pod?.containers.map(({ image }) => image))].join("\n")],
      ["Progress", (pod?.pull ? pod : pods.find((one) => one.pull))?.pull],
    ]),
    block(
      "Pods",
      pods.length ? h("div.peers.scroll", {}, h("table", {}, h("tbody", {}, pods.map(podRow)))) : empty("None."),
    ),
    pod && logs(namespace, pod),
    pod && logSearch(kind, namespace, name),
    manifest(kind, namespace, name),
    commands(kind, namespace, name, { pod: pod?.name, replicas: desired }),
    details(use("details", 2, { kind, namespace, name })),
  );
}
