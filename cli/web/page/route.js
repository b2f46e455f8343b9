// The state of the page is in the fragment of its address, as `#/view?name=value`, so Back and reloading work.

import { redraw } from "./redraw.js";

/** @typedef {Record<string, string | undefined>} Changes An empty or undefined value removes the parameter. */

function split() {
  const [, view = "", query = ""] = location.hash.match(/^#\/([a-z]*)\??(.*)$/) ?? [];
  return { view, parameters: Object.fromEntries(new URLSearchParams(query)) };
}

export function currentView() {
  return split().view;
}

/** @param {string} name @returns {string} Empty if it is not set. */
export function parameter(name) {
  return split().parameters[name] ?? "";
}

/** The only source of `href` attributes. @param {string} view @param {Changes} parameters */
export function to(view, parameters = {}) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) if (value) query.set(name, value);
  return `#/${view}${query.size ? `?${query}` : ""}`;
}

/** The current view with some parameters changed. @param {Changes} changes */
export function changed(changes) {
  const { view, parameters } = split();
  return to(view, { ...parameters, ...changes });
}

/** Changes parameters without an entry in the history. @param {Changes} changes */
export function change(changes) {
  history.replaceState(null, "", changed(changes));
  redraw();
}

/** The view of an object, if any. @param {string} kind @param {string} key `namespace/name`, or only a name. */
export function objectLink(kind, key) {
  const [namespace, name] = key.split("/");
  switch (kind) {
    case "Node":
      return to("mesh", { node: key });
    case "Ingress":
    case "Service":
      return to("services", { object: `${kind}/${key}` });
    case "PersistentVolumeClaim":
      return to("volumes", { object: `${kind}/${key}` });
    case "PersistentVolume":
      return to("volumes");
    case "NetworkPolicy":
    case "ClusterNetworkPolicy":
      return to("policy", { namespace: name && namespace });
    case "HorizontalPodAutoscaler":
    case "Secret":
      return undefined;
    case "VipAddress":
      return to("vips");
    case "Pod":
      return to("workloads", { namespace, pod: name });
    default:
      return name ? to("workloads", { workload: `${kind}/${key}` }) : to("network");
  }
}
