// The commands that act on an object. The page only shows them, and runs none. Each names the cluster of this page, so it
// works in any terminal.

import { h } from "./dom.js";
import { clusterAnswer } from "./knowledge.js";
import { linked } from "./links.js";
import { redraw } from "./redraw.js";

/** @typedef {[action: string, line: string | false | null | undefined, note?: Child]} Command */

/** The commands of litek8s that ask a cluster. The others act on the machine on which they run. */
const ASKS_CLUSTER =
  /^litek8s (doctor(?!.* --local)|query|revoke-machine|tree|(backup|certificate|notify|peer|policy|restore|secrets-encrypt|token|vip|volume) \w|server (list|remove)|kubeconfig (create|list|revoke))/;
/** The line that was copied last. */
let copied = "";

/** One word for a shell. @param {string} word */
export function quoted(word) {
  return /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/** Adds the kubeconfig and the context to a call of kubectl or litek8s. @param {string} line */
export function forCluster(line) {
  const { context = "", kubeconfigs } = clusterAnswer().data?.target ?? {};
  if (!kubeconfigs) return line;
  const prefix = kubeconfigs.length > 1 ? `KUBECONFIG=${quoted(kubeconfigs.join(":"))} ` : "";
  const flags = `${kubeconfigs.length === 1 ? `--kubeconfig=${quoted(kubeconfigs[0])} ` : ""}--context=${quoted(context)}`;
  if (line.startsWith("kubectl ")) return `${prefix}kubectl ${flags}${line.slice("kubectl".length)}`;
  return ASKS_CLUSTER.test(line) ? `${prefix}${line} ${flags}` : line;
}

/** @param {string} namespace @param {...string} words */
export function kubectl(namespace, ...words) {
  return forCluster(["kubectl", ...(namespace ? ["-n", namespace] : []), ...words].map(quoted).join(" "));
}

/** A line that wraps at its spaces, and not at the hyphens of its flags. @param {string} line */
function words(line) {
  return line.split(" ").map((word, index) => [index > 0 && " ", h("span.word", {}, word)]);
}

/** Advice in which the parts between backticks are commands. @param {string} text @param {string} [namespace] */
export function withCommands(text, namespace) {
  return text
    .split("`")
    .map((part, index) => (index % 2 ? h("code", {}, words(forCluster(part))) : linked(part, { namespace })));
}

/** @param {string} action @param {string} line */
export function command(action, line) {
  const onclick = async () => {
    await navigator.clipboard.writeText(line);
    copied = line;
    redraw();
  };
  const button = h(
    "button",
    { type: "button", "aria-label": `Copy: ${action}`, onclick },
    copied === line ? "Copied" : "Copy",
  );
  return h("div.line.copy", {}, h("code.command", { "data-action": action }, words(line)), button);
}

/** @param {string} kind @param {string} namespace @param {string} name @param {Command[]} own Those of this kind. */
export function commands(kind, namespace, name, own = []) {
  const object = `${kind.toLowerCase()}/${name}`;
  /** @type {Command[]} */
  const all = [
    ["Describe", kubectl(namespace, "describe", object)],
    ["Edit", kubectl(namespace, "edit", object)],
    ...own,
  ];
  const items = all.map(
    ([action, line, note]) =>
      line && [
        h("dt", { key: action }, action),
        h("dd", { key: action }, command(action, line), note && h("p.muted", {}, note)),
      ],
  );
  return h("details.block", { key: "commands" }, h("summary", {}, "Commands"), h("dl.pairs.commands", {}, items));
}

/** @param {string} kind @param {string} namespace @param {string} name @returns {Command} */
export function deletion(kind, namespace, name) {
  return ["Delete", kubectl(namespace, "delete", `${kind.toLowerCase()}/${name}`, "--ignore-not-found")];
}
