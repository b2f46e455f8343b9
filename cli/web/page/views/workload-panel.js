// The selected workload: its pods with their logs, and its YAML, commands and Events.

import { use } from "../api.js";
import { commands, deletion, kubectl } from "../commands.js";
import { details } from "../details.js";
import { h } from "../dom.js";
import { findingsAbout } from "../findings.js";
import { age, mebibytes } from "../format.js";
import { unmeasured } from "../knowledge.js";
import { objectLink } from "../links.js";
import { manifest } from "../manifest.js";
import { block, card, empty, facts, nameLink, pill } from "../parts.js";
import { changed, parameter } from "../route.js";
import { table } from "../table.js";
import { logSearch } from "./log-search.js";
import { chosenContainer, logs } from "./logs.js";

/** @import { Command } from "../commands.js" */
/** @import { Column } from "../table.js" */

/** @type {Record<Pod["health"], Tone>} */
const TONES = { ready: "good", waiting: "warn", failing: "bad", finished: "idle" };
/** Closes everything below a workload. */
export const NO_POD = { pod: "", container: "", run: "", find: "" };

/** @param {Pod} pod */
export function podTone({ health, isReplaced }) {
  return isReplaced ? "idle" : TONES[health];
}

/** @param {Pod} pod */
export function podStatus({ status, isReplaced }) {
  return isReplaced ? `${status}, replaced` : status;
}

/**
 * What the running pods of a row use together. A sum that lacks a pod is marked as a lower bound.
 * @template T
 * @param {(row: T) => { namespace: string, pods: Pod[] }} podsOf
 * @param {boolean} isSecondary Whether the columns are left out if there is little room.
 * @returns {Column<T>[]}
 */
export function usageColumns(podsOf, isSecondary = false) {
  const answer = use("pod_usage", 3);
  /** @param {string} title @param {0 | 1} index @param {(sum: number) => string} format */
  const column = (title, index, format) => {
    const measure = (/** @type {T} */ row) => {
      const { namespace, pods } = podsOf(row);
      const running = pods.filter((pod) => !pod.isReplaced && pod.containers.some(({ isRunning }) => isRunning));
      const known = answer.failure
        ? []
        : running.flatMap(({ name }) => answer.data?.[`${namespace}/${name}`]?.[index] ?? []);
      return {
        sum: known.length ? known.reduce((sum, one) => sum + one) : undefined,
        lacks: known.length < running.length,
      };
    };
    const cell = (/** @type {T} */ row) => {
      const { sum, lacks } = measure(row);
      if (sum === undefined) return lacks && unmeasured(answer);
      return lacks ? h("span", { title: "Not all pods are measured." }, `≥ ${format(sum)}`) : format(sum);
    };
    return {
      title,
      class: isSecondary ? "usage secondary" : "usage",
      cell,
      number: (/** @type {T} */ row) => measure(row).sum,
    };
  };
  return [column("CPU", 0, (sum) => `${sum}m`), column("Memory", 1, mebibytes)];
}

/** Unless the reader chooses another, it is a failing pod whose log can be read. @param {Pod[]} pods */
function chosenPod(pods) {
  const readable = pods.filter((pod) => !pod.silentHost && !pod.isReplaced);
  const named = pods.find((pod) => pod.name === parameter("pod"));
  return named ?? readable.find((pod) => pod.health === "failing") ?? readable.at(0) ?? pods.at(0);
}

/** @param {Workload} workload @param {Child} unread Why the pods are not known, if they are not. @param {Child} close */
export function workloadPanel(workload, unread, close) {
  const { kind, namespace, name, schedule, pods, isListed } = workload;
  const pod = chosenPod(pods);
  const link = (/** @type {Pod} */ one) =>
    nameLink(
      changed({ ...NO_POD, workload: `${kind}/${namespace}/${name}`, pod: one.name }),
      "",
      one.name,
      one === pod,
    );
  /** @type {Column<Pod>[]} */
  const columns = [
    { title: "Name", class: "names", cell: link },
    { title: "Status", cell: (one) => pill(podTone(one), podStatus(one)) },
    { title: "Node", class: "names", cell: (one) => one.node && objectLink("Node", one.node) },
    { title: "Address", cell: (one) => h("code", {}, one.address) },
    ...usageColumns((/** @type {Pod} */ one) => ({ namespace, pods: [one] })),
    { title: "Age", class: "muted", cell: (one) => age(one.created), number: (one) => one.created && -one.created },
  ];
  const row = (/** @type {Pod} */ one) => ({ key: one.name, class: one === pod && "selected" });
  // Of a controller that the page does not read, not even the API group is known.
  const [shownKind, shownName] = isListed ? [kind, name] : ["Pod", pod?.name];
  return card(
    name,
    [h("span.muted", {}, `${kind} in ${namespace}`), close],
    findingsAbout(`${kind} ${namespace}/${name}`, { maxEffects: 0, isWell: workload.state === "healthy" }),
    facts([
      ["Schedule", schedule],
      ["Images", [...new Set(pod?.containers.map(({ image }) => image))].join("\n")],
      ["Progress", (pod?.pull ? pod : pods.find((one) => one.pull))?.pull],
    ]),
    block("Pods", pods.length ? h("div.peers", {}, table("pods", columns, pods, row)) : empty(unread || "None.")),
    pod && [logs(namespace, pod), logSearch(kind, namespace, name)],
    shownName && [
      manifest(shownKind, namespace, shownName),
      commands(shownKind, namespace, shownName, [
        ...(isListed ? ownCommands(workload) : []),
        shell(namespace, pod),
        deletion(shownKind, namespace, shownName),
      ]),
    ],
    details(kind, namespace, name),
  );
}

/** @param {Workload} workload @returns {Command[]} */
function ownCommands({ kind, namespace, name, wanted, isPaused, canRollBack }) {
  const object = `${kind.toLowerCase()}/${name}`;
  if (kind === "CronJob") return [["Run now", runNow(namespace, name)]];
  if (!["Deployment", "StatefulSet", "DaemonSet"].includes(kind)) return [];
  const rollout = (/** @type {string} */ verb) => kubectl(namespace, "rollout", verb, object);
  return [
    isPaused ? ["Resume", rollout("resume")] : ["Restart", rollout("restart")],
    ["History", rollout("history")],
    ["Roll back", canRollBack && !isPaused && rollout("undo")],
    ["Scale", kind !== "DaemonSet" && kubectl(namespace, "scale", object, "--replicas", String(wanted + 1))],
  ];
}

/** `kubectl create job` needs a name, which could be used only once. @param {string} namespace @param {string} name */
function runNow(namespace, name) {
  const generated = JSON.stringify({ metadata: { name: null, generateName: `${name}-` } });
  return [
    kubectl(namespace, "create", "job", name, "--from", `cronjob/${name}`, "--dry-run=client", "-o", "json"),
    kubectl(namespace, "patch", "--local", "-f", "-", "--type", "merge", "-p", generated, "-o", "json"),
    kubectl(namespace, "create", "-f", "-"),
  ].join(" | ");
}

/** @param {string} namespace @param {Pod | undefined} pod @returns {Command} */
function shell(namespace, pod) {
  const container = pod && !pod.silentHost && [chosenContainer(pod), ...pod.containers].find((one) => one?.isRunning);
  return ["Open a shell", container && kubectl(namespace, "exec", "-it", pod.name, "-c", container.name, "--", "sh")];
}
