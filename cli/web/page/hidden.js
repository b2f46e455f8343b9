// The values that replies leave out (src/hidden.rs). Each is fetched when the user asks for it, and is hidden again when
// it leaves the page.

import { drop, isUsed, use } from "./api.js";
import { h } from "./dom.js";
import { redraw } from "./redraw.js";

const PLACEHOLDER = /\(hidden-([0-9a-f]{16})\)/;

/** A text with a button for each of its placeholders. @param {string} text @returns {Child} */
export function withHidden(text, label = "Show") {
  return text.split(PLACEHOLDER).map((part, index) => (index % 2 ? value(part, label) : part));
}

/** What a container has printed, after a message. @param {string} [placeholder] */
export function printed(placeholder) {
  return placeholder && [" ", withHidden(placeholder, "Show output")];
}

/** @param {string} id @param {string} label */
function value(id, label) {
  const ask = () => use("value", 3600, { id });
  const answer = isUsed("value", { id }) ? ask() : undefined;
  const onclick = () => {
    if (answer) drop("value", { id });
    else ask();
    redraw();
  };
  return h(
    "span.hidden",
    { key: id },
    h("button", { type: "button", onclick }, answer ? "Hide" : label),
    answer && h("span.value", { class: answer.failure && "muted" }, answer.data ?? answer.failure?.message ?? "…"),
  );
}
