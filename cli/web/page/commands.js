// The commands that act on an object. The page only shows them, and runs none.

import { use } from "./api.js";
import { h } from "./dom.js";

/** One word for a shell. @param {string} word */
function quoted(word) {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/**
 * @param {string} kind @param {string} namespace @param {string} name
 * @param {{ pod?: string, replicas?: number | null }} more
 */
export function commands(kind, namespace, name, { pod, replicas } = {}) {
  const context = use("cluster", 1).data?.target.context;
  const flags = [context && `--context ${quoted(context)}`, namespace && `-n ${quoted(namespace)}`];
  const kubectl = ["kubectl", ...flags].filter(Boolean).join(" ");
  const object = quoted(`${kind.toLowerCase()}/${name}`);
  const rolls = ["Deployment", "StatefulSet", "DaemonSet"].includes(kind);
  const isNode = kind === "Node";
  const all = [
    ["Edit", `${kubectl} edit ${object}`],
    ["Restart", rolls && `${kubectl} rollout restart ${object}`],
    ["Roll back", rolls && `${kubectl} rollout undo ${object}`],
    ["Scale", rolls && kind !== "DaemonSet" && `${kubectl} scale ${object} --replicas=${(replicas ?? 0) + 1}`],
    ["Run now", kind === "CronJob" && `${kubectl} create job ${quoted(`${name}-now`)} --from=${object}`],
    ["Open a shell", pod && `${kubectl} exec -it ${quoted(pod)} -- sh`],
    ["Forward a port", kind === "Service" && `${kubectl} port-forward ${object} 8080:PORT`],
    ["Drain", isNode && `${kubectl} drain ${quoted(name)} --ignore-daemonsets`],
    ["End a drain", isNode && `${kubectl} uncordon ${quoted(name)}`],
    // Deleting these loses data, or needs more steps.
    ["Delete", !isNode && kind !== "PersistentVolumeClaim" && `${kubectl} delete ${object}`],
  ];
  const items = all.map(([action, command]) => command && [h("dt", {}, action), h("dd", {}, h("code", {}, command))]);
  return h("details.block", { key: "commands" }, h("summary", {}, "Commands"), h("dl.pairs.commands", {}, items));
}
