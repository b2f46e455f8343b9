// An object's YAML. It is fetched only while its section is open.

import { use } from "./api.js";
import { h } from "./dom.js";
import { withHidden } from "./hidden.js";
import { when } from "./knowledge.js";
import { change, parameter } from "./route.js";

/** @param {string} kind @param {string} namespace @param {string} name */
export function manifest(kind, namespace, name) {
  const open = parameter("yaml") === "open";
  const ontoggle = (/** @type {Event & { target: HTMLDetailsElement }} */ event) =>
    change({ yaml: event.target.open ? "open" : "" });
  const draw = (/** @type {string} */ text) => h("pre.code", { tabindex: 0, "aria-label": "YAML" }, withHidden(text));
  return h(
    "details.block",
    { key: "yaml", open: open ? "" : undefined, ontoggle },
    h("summary", {}, "YAML"),
    open && when(use("manifest", 5, { kind, namespace, name }), draw),
  );
}
