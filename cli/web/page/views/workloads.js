// The list of workloads, with the state and the usage of their pods.

import { use } from "../api.js";
import { h } from "../dom.js";
import { incomplete, missing, noneFiltered, notices, when } from "../knowledge.js";
import { card, choice, field, nameLink, pill } from "../parts.js";
import { changed, parameter, passesFilter } from "../route.js";
import { closeLink, selection } from "../selection.js";
import { table } from "../table.js";
import { objectPanel } from "./object.js";
import { NO_POD, podStatus, podTone, usageColumns, workloadPanel } from "./workload-panel.js";

const MAX_DOTS = 24;
/** @type {Record<Workload["state"], Tone>} */
const TONES = { healthy: "good", waiting: "warn", failing: "bad", idle: "idle" };
/** The worst last. */
const STATES = ["idle", "healthy", "waiting", "failing"];

/** @param {Workload} workload */
function id({ kind, namespace, name }) {
  return `${kind}/${namespace}/${name}`;
}

/** The object in the address, as `Kind/namespace/name`. A link to a pod does not name its workload. */
function chosenObject() {
  return parameter("workload") || (parameter("pod") && `Pod/${parameter("namespace")}/${parameter("pod")}`);
}

/** The workload that is an object, or has it as a pod, a ReplicaSet or a Job. @param {Workload[]} all @param {string} object */
function find(all, object) {
  const [kind, namespace, name] = object.split("/");
  const has = (/** @type {Pod} */ pod) => (kind === "Pod" ? pod.name === name : pod.controller === `${kind}/${name}`);
  return all.find((one) => id(one) === object) ?? all.find((one) => one.namespace === namespace && one.pods.some(has));
}

/** @param {Cluster} cluster */
export function workloadsView(cluster) {
  return when(use("workloads", 2), ({ workloads, notices: gaps }) => {
    const [namespace, node, chosen] = [parameter("namespace"), parameter("node"), chosenObject()];
    const shown = workloads.filter(
      (one) =>
        (!namespace || one.namespace === namespace) &&
        (!node || one.pods.some((pod) => pod.node === node)) &&
        passesFilter(`${one.namespace}/${one.name}`, ...one.pods.map(({ name }) => name)),
    );
    const selected = find(workloads, chosen);
    const options = (/** @type {string[]} */ names) => [...new Set(names)].filter(Boolean).map((name) => [name]);
    const filters = [
      choice("Namespace", "namespace", [
        ["", "All namespaces"],
        ...options([...workloads.map((one) => one.namespace), namespace]),
      ]),
      choice("Node", "node", [["", "All nodes"], ...options([...cluster.nodes.map(({ name }) => name), node])]),
      field("Filter", "filter", "oninput"),
    ];
    const unread = Boolean(missing(gaps, "Pod")) && incomplete(gaps, "Pod");
    const row = (/** @type {Workload} */ one) => ({
      key: id(one),
      class: one === selected && "selected",
      "data-state": !unread && one.state,
    });
    const list = card(
      "Workloads",
      filters,
      shown.length
        ? table("workloads", columns(selected, Boolean(chosen), unread), shown, row)
        : noneFiltered(gaps, "Pod", "No workloads.", Boolean(namespace || node || parameter("filter"))),
    );
    const close = closeLink({ workload: "", ...NO_POD });
    const [kind, home, name] = chosen.split("/");
    const panel = selected
      ? selection(id(selected), workloadPanel(selected, unread, close))
      : chosen &&
        !gaps.some(({ state }) => state === "loading") &&
        selection(chosen, objectPanel(kind, home, name, close));
    return [notices(gaps), h("div.split", { class: panel ? "even" : "single" }, list, panel)];
  });
}

/**
 * @param {Workload | undefined} selected @param {boolean} hasPanel
 * @param {Child} unread Why the pods are not known, if they are not.
 * @returns {import("../table.js").Column<Workload>[]}
 */
function columns(selected, hasPanel, unread) {
  const restarts = (/** @type {Workload} */ { pods }) => pods.reduce((sum, pod) => sum + pod.restarts, 0);
  const link = (/** @type {Workload} */ one) =>
    nameLink(
      changed({ workload: one === selected ? "" : id(one), ...NO_POD }),
      one.namespace,
      one.name,
      one === selected,
    );
  return [
    { title: "Name", class: "names", cell: link },
    {
      title: "Ready",
      cell: (one) => unread || pill(TONES[one.state], `${one.ready}/${one.wanted}`),
      number: (one) => STATES.indexOf(one.state),
    },
    { title: "Pods", cell: (one) => unread || dots(one), number: (one) => one.pods.length },
    { title: "Kind", class: "muted", cell: (one) => one.kind },
    { title: "Restarts", cell: (one) => unread || restarts(one), number: restarts },
    ...usageColumns((/** @type {Workload} */ one) => one, hasPanel),
  ];
}

/** @param {Workload} workload */
function dots({ state, pods }) {
  const dot = (/** @type {Pod} */ pod) =>
    h("span.dot", { class: podTone(pod), title: `${pod.name}: ${podStatus(pod)}` });
  const failure = pods.find((pod) => pod.health === "failing" && !pod.isReplaced)?.status ?? "Failed";
  const pull = pods.find((pod) => pod.pull)?.pull;
  return h(
    "span.dots",
    {},
    pods.slice(0, MAX_DOTS).map(dot),
    pods.length > MAX_DOTS && `+${pods.length - MAX_DOTS}`,
    state === "failing"
      ? h("span.problem", {}, failure)
      : pull && h("span.muted", { title: pull }, `pulling ${/\d+%/.exec(pull)?.[0] ?? ""}`),
  );
}
