// The panel of a selected object. It takes the focus when it opens, since a long list may lie between it and its link, and
// gives the focus back when it closes.

import { h } from "./dom.js";
import { changed } from "./route.js";

/** @type {{ panel: HTMLElement, opener: Element | null } | undefined} */
let open;

/** @param {HTMLElement} panel */
function after(panel) {
  if (open?.panel === panel) return;
  open = { panel, opener: document.activeElement };
  panel.focus();
}

/** @param {string} key Names the object. @param {...Child} content */
export function selection(key, ...content) {
  return h("aside.selection", { key, tabindex: -1, "aria-label": key, after }, content);
}

/** @param {import("./route.js").Changes} changes Those that remove the selection. */
export function closeLink(changes) {
  return h("a.close", { href: changed(changes), "aria-label": "Close" }, "×");
}

/** To be called after each drawing. */
export function restoreFocus() {
  if (!open || open.panel.isConnected) return;
  if (document.activeElement === document.body) /** @type {HTMLElement | null} */ (open.opener)?.focus();
  open = undefined;
}

/** @param {KeyboardEvent} event */
export function closeOnEscape({ key, target }) {
  // In a field with text, the key clears the text.
  if (key !== "Escape" || (target instanceof HTMLInputElement && target.value)) return;
  open?.panel.querySelector("a.close")?.dispatchEvent(new MouseEvent("click"));
}
