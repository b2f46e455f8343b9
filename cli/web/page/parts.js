// The elements that several views share.

import { h } from "./dom.js";
import { change, parameter } from "./route.js";

/** @param {Tone} tone @param {Child} text */
export function pill(tone, text) {
  return h("span.pill", { class: tone }, text);
}

/** @param {string} title @param {Child} aside @param {...Child} content */
export function card(title, aside, ...content) {
  return h("section.card", { key: title }, h("header", {}, h("h2", {}, title), aside), content);
}

/** A heading with its content, inside a card. @param {string} title @param {...Child} content */
export function block(title, ...content) {
  return h("section.block", { key: title }, h("h3", {}, title), content);
}

/** @param {...Child} text */
export function empty(...text) {
  return h("p.empty", {}, text);
}

/** @param {Tone} tone @param {...Child} text */
export function banner(tone, ...text) {
  return h("p.banner", { class: tone }, text);
}

/** A bar that shows how full something is. @param {number} percent @param {Child} note */
export function fill(percent, note) {
  const bar = h("span.fill", { class: percent >= 90 ? "warn" : "accent", style: { "--fill": `${percent}%` } });
  return h("div.line", {}, bar, `${percent}%`, h("span.muted", {}, note));
}

/** The link in a table's first column. @param {string} href @param {string} namespace @param {string} name */
export function nameLink(href, namespace, name, isSelected = false) {
  return h(
    "a.name",
    { href, "aria-current": isSelected && "true" },
    namespace && h("span.muted", {}, `${namespace}/`),
    name,
  );
}

/** Terms without a value are left out. @param {[string, Child][]} pairs */
export function facts(pairs) {
  return h(
    "dl.facts",
    {},
    pairs.map(([term, value]) => value && [h("dt", {}, term), h("dd", {}, value)]),
  );
}

/**
 * A choice that is kept in a parameter.
 * @param {string} label @param {string} name @param {string[][]} options @param {string} chosen
 */
export function choice(label, name, options, chosen = parameter(name)) {
  const onchange = (/** @type {Event & { target: HTMLSelectElement }} */ event) =>
    change({ [name]: event.target.value });
  const option = (/** @type {string[]} */ [value, text = value]) =>
    h("option", { key: value, value, selected: value === chosen }, text);
  return h("select", { key: name, "aria-label": label, onchange }, options.map(option));
}

/**
 * A text that is kept in a parameter.
 * @param {string} label @param {string} name @param {"oninput" | "onchange"} when
 */
export function field(label, name, when) {
  const set = (/** @type {Event & { target: HTMLInputElement }} */ event) => change({ [name]: event.target.value });
  const texts = { "aria-label": label, placeholder: label, value: parameter(name) };
  return h("input", { key: name, type: "search", spellcheck: "false", ...texts, [when]: set });
}

/**
 * Moves the focus with the arrow keys among the items in a container, which is then one tab stop.
 * @param {string} selector Of the items. @param {number} columns
 */
export function arrowKeys(selector, columns) {
  /** @type {Record<string, number>} */
  const steps = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns };
  return (/** @type {KeyboardEvent & { currentTarget: Element }} */ event) => {
    if (!(event.key in steps) || event.altKey) return;
    event.preventDefault();
    const items = /** @type {HTMLElement[]} */ ([...event.currentTarget.querySelectorAll(selector)]);
    items.at((items.findIndex((item) => item === event.target) + steps[event.key]) % items.length)?.focus();
  };
}
