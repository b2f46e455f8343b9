// The address of each object, and links for the objects that a text names.

import { h } from "./dom.js";
import { clusterAnswer } from "./knowledge.js";
import { to } from "./route.js";

const WORKLOADS = ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "CronJob"];
const NAMESPACED = [
  ...WORKLOADS,
  "Pod",
  "Service",
  "Ingress",
  "PersistentVolumeClaim",
  "NetworkPolicy",
  "VipAddress",
  "Secret",
  "ConfigMap",
];
const GLOBAL = [
  "PersistentVolume",
  "StorageClass",
  "ClusterNetworkPolicy",
  "VipNetwork",
  "VipGateway",
  "BgpPeer",
  "MeshPeer",
];
/** @type {Map<string, string>} */
const KINDS = new Map([...NAMESPACED, ...GLOBAL].map((kind) => [kind, kind]))
  .set("pod", "Pod")
  .set("PVC", "PersistentVolumeClaim");
/** Splits a text so that every second part is a word, a name or `namespace/name`. */
const WORDS = /(\w(?:[\w./-]*\w)?)/;
const KEY = /^[a-z0-9-]*[a-z][a-z0-9-]*\/[a-z0-9.-]+$/;
/** A name that cannot be an English word. */
const MARKED = /^[a-z][a-z]*[0-9.-][a-z0-9.-]*$/;

/** @param {string} kind @param {string} key `namespace/name`, or only a name. */
export function objectAddress(kind, key) {
  const [namespace, pod] = key.split("/");
  if (WORKLOADS.includes(kind)) return to("workloads", { workload: `${kind}/${key}` });
  switch (kind) {
    case "Pod":
      return to("workloads", { namespace, pod });
    case "Node":
      return to("mesh", { node: key });
    case "Server":
      return to("nodes");
    case "VIP":
      return to("vips", { filter: key });
    case "Ingress":
    case "Service":
      return to("services", { object: `${kind}/${key}` });
    case "PersistentVolumeClaim":
      return to("volumes", { object: `${kind}/${key}` });
    default:
      return to("object", { kind, key });
  }
}

/** @param {string} kind @param {string} key @param {Child} text */
export function objectLink(kind, key, text = key) {
  return h("a.object", { href: objectAddress(kind, key) }, text);
}

/** @param {string} kind @param {string[]} keys */
export function objectLinks(kind, keys, separator = ", ") {
  return keys.map((key, index) => [index > 0 && separator, objectLink(kind, key)]);
}

/** An object as findings name it, such as `Pod shop/web` or `Nodes a, b`. @param {string} title @returns {Child} */
export function titleLink(title) {
  const [, kind, key, rest] = title.match(/^([A-Z][a-z]\w*|VIP|CSI\w+|APIService) ([\w.:/-]+)((?: on .*)?)$/) ?? [];
  if (kind && kind !== "Nodes") return [objectLink(kind, key, `${kind} ${key}`), linked(rest)];
  return title.split(WORDS).map((part) => (isNode(part) ? objectLink("Node", part) : part));
}

/** @param {string} name */
function isNode(name) {
  return clusterAnswer().data?.nodes.some((node) => node.name === name);
}

/**
 * A sentence with links.
 * @param {string} text
 * @param {{ namespace?: string, kind?: string }} context Where a bare name is, and what a bare `namespace/name` is.
 * @returns {Child}
 */
export function linked(text, context = {}) {
  const parts = text.split(WORDS);
  return parts.map((word, index) => {
    if (index % 2 === 0) return word;
    const before = (parts[index - 1] === " " && parts[index - 2]) || "";
    const kind = KINDS.get(before);
    if (KEY.test(word)) return kind || context.kind ? objectLink(kind ?? context.kind ?? "", word) : word;
    const isName = MARKED.test(word);
    if (kind && GLOBAL.includes(kind)) {
      const endsClause =
        /^[a-z]+$/.test(word) && parts[index + 1] !== " " && !/^(an?|no|any)$/i.test(parts[index - 4] ?? "");
      return isName || endsClause ? objectLink(kind, word) : word;
    }
    if (kind && isName && context.namespace) return objectLink(kind, `${context.namespace}/${word}`, word);
    return (isName || /^(on|via|through|node)$/i.test(before)) && isNode(word) ? objectLink("Node", word) : word;
  });
}

/** The namespace in a title. @param {string} title */
export function namespaceOf(title) {
  return title.match(/^\w+ ([\w-]+)\//)?.[1];
}
