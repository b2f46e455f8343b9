// The elements that several views share.

import { h } from "./dom.js";
import { age, quantity } from "./format.js";
import { withHidden } from "./hidden.js";
import { change, changed, parameter, to } from "./route.js";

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

/** Shows the parts between backticks as code. @param {string} text */
export function withCode(text) {
  return text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));
}

/** A bar that shows how full something is. @param {number} used @param {number} total @param {Child} note */
export function fill(used, total, note) {
  const percent = Math.ceil((100 * used) / total);
  if (!Number.isFinite(percent)) return h("span.muted", {}, "not measured");
  const bar = h("span.fill", { class: percent >= 90 ? "warn" : "accent", style: { "--fill": `${percent}%` } });
  return h("div.line", {}, bar, `${percent}%`, h("span.muted", {}, note));
}

/** As in `df`, reserved blocks do not count as free. */
export function diskFill(used = NaN, free = NaN) {
  return fill(used, used + free, `${quantity(free, "B")} free`);
}

/** @param {string} name */
export function nodeLink(name) {
  return h("a.node-link", { href: to("mesh", { node: name }) }, name);
}

/** Removes a selection. @param {import("./route.js").Changes} changes */
export function closeLink(changes) {
  return h("a.close", { href: changed(changes), "aria-label": "Close" }, "×");
}

/** @param {string[]} columns @param {Child} rows */
export function table(columns, rows) {
  const head = h(
    "thead",
    {},
    h(
      "tr",
      {},
      columns.map((column) => h("th", { scope: "col" }, column)),
    ),
  );
  return h("div.scroll", {}, h("table.rows", {}, head, h("tbody", {}, rows)));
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
 * Draws an answer, or says why there is none.
 * @template T
 * @param {Answer<T>} answer
 * @param {(data: T) => Child} draw
 * @param {string} [absent] What it means that the cluster does not have the route.
 */
export function when({ data, failure }, draw, absent) {
  if (failure?.cause === "notFound" && absent) return empty(absent);
  const prefix = failure?.cause === "forbidden" ? "You are not allowed to read this: " : "";
  const problem = failure && banner(failure.cause === "forbidden" ? "warn" : "bad", prefix, failure.message);
  return [problem, data === undefined ? !failure && empty("Loading…") : draw(data)];
}

/** @type {Record<Notice["state"], (kinds: string, detail: Notice["detail"]) => Child>} */
const NOTICES = {
  loading: () => null,
  namespace: (kinds, name) => banner("warn", `You are allowed to list ${kinds} only in namespace ${name}.`),
  forbidden: (kinds) => banner("warn", `You are not allowed to list ${kinds}, so some information is missing here.`),
  absent: (kinds) => banner("idle", `This cluster does not have the kind ${kinds}.`),
  failed: (kinds, error) => banner("bad", `Failed to list ${kinds}: ${error}`),
  stale: (kinds, error) => banner("bad", `Failed to watch ${kinds}; this is the last known state. ${error}`),
  unreadable: (kinds, count) =>
    banner("warn", `Failed to read ${count} of the objects of ${kinds}; they are left out.`),
};

/** One line for all kinds with the same problem. @param {Notice[]} all */
export function notices(all) {
  /** @type {Map<string, Notice[]>} */
  const groups = new Map();
  for (const notice of all) {
    const key = notice.state === "unreadable" ? notice.kind : notice.state;
    groups.set(key, [...(groups.get(key) ?? []), notice]);
  }
  const line = (/** @type {Notice[]} */ group) =>
    NOTICES[group[0].state](group.map(({ kind }) => kind).join(", "), group[0].detail);
  return h("div.notices", { role: "status" }, [...groups.values()].map(line));
}

/** Why nothing can be said about a kind; undefined if something can. @param {Notice[]} all @param {string} kind */
export function missing(all, kind) {
  const state = all.find((notice) => notice.kind === kind)?.state;
  return (
    state &&
    { loading: "Loading…", forbidden: "Forbidden", absent: "Not installed", failed: "Unavailable" }[String(state)]
  );
}

/** What a container has printed, after a message. @param {string} [placeholder] */
export function printed(placeholder) {
  return placeholder && [" ", withHidden(placeholder, "Show output")];
}

/** @param {ClusterEvent[]} all @param {string} none */
export function events(all, none) {
  const item = (/** @type {ClusterEvent} */ { time, warning, reason, message, output, count, object }) =>
    h(
      "li",
      { class: warning ? "warn" : "idle" },
      h(
        "div.line",
        {},
        h("strong", {}, reason),
        h("span.muted.grow", {}, object, count > 1 && ` ×${count}`),
        h("time", {}, age(time)),
      ),
      h("p", {}, message, printed(output)),
    );
  return all.length ? h("ol.events", {}, all.map(item)) : empty(none);
}

/** The Events, labels and annotations of an object. @param {Answer<Details>} answer */
export function details(answer) {
  const folded = (/** @type {string} */ title, /** @type {Labels} */ map) => {
    const pairs = Object.entries(map).map(([key, value]) => [h("dt", {}, key), h("dd", {}, withHidden(value))]);
    const summary = h("summary", {}, title, h("span.muted", {}, ` ${pairs.length}`));
    return pairs.length > 0 && h("details.block", { key: title }, summary, h("dl.pairs", {}, pairs));
  };
  return when(answer, (data) => [
    block("Events", events(data.events, missing(data.notices, "Event") ?? "None.")),
    folded("Labels", data.labels),
    folded("Annotations", data.annotations),
  ]);
}

/**
 * Moves the focus with the arrow keys among the `tabindex` elements in a container, which is then one tab stop.
 * @param {number} columns
 */
export function arrowKeys(columns) {
  /** @type {Record<string, number>} */
  const steps = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns };
  return (/** @type {KeyboardEvent & { currentTarget: Element }} */ event) => {
    if (!(event.key in steps) || event.altKey) return;
    event.preventDefault();
    const items = /** @type {HTMLElement[]} */ ([...event.currentTarget.querySelectorAll("[tabindex]")]);
    items.at((items.findIndex((item) => item === event.target) + steps[event.key]) % items.length)?.focus();
  };
}
