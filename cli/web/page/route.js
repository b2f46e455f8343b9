// The state of the page is in the fragment of its address, as `#/view?name=value`, so Back and reloading work.

import { redraw } from "./redraw.js";

/** @typedef {Record<string, string | undefined>} Changes An empty or undefined value removes the parameter. */

let parsed = { hash: "", view: "", parameters: /** @type {Record<string, string>} */ ({}) };

function split() {
  const { hash } = location;
  if (hash !== parsed.hash) {
    const [, view = "", query = ""] = hash.match(/^#\/([a-z]*)\??(.*)$/) ?? [];
    parsed = { hash, view, parameters: Object.fromEntries(new URLSearchParams(query)) };
  }
  return parsed;
}

export function currentView() {
  return split().view;
}

/** @param {string} name @returns {string} Empty if it is not set. */
export function parameter(name) {
  return split().parameters[name] ?? "";
}

/** Whether some of the texts have the parameter `filter`. @param {...string} texts */
export function passesFilter(...texts) {
  const wanted = parameter("filter").trim().toLowerCase();
  return texts.some((text) => text.toLowerCase().includes(wanted));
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
