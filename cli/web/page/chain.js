// A table of objects, and beside it what the selected one depends on, as `litek8s doctor KIND/NAME` follows it.

import { use } from "./api.js";
import { commands } from "./commands.js";
import { h } from "./dom.js";
import { SEVERITY_TONES, findingList } from "./findings.js";
import { counted } from "./format.js";
import { manifest } from "./manifest.js";
import { block, card, closeLink, empty, field, missing, notices, pill, table, when } from "./parts.js";
import { changed, objectLink, parameter } from "./route.js";

const MAX_ROWS = 300;
/** Deeper links are not indented further. */
const MAX_DEPTH = 8;

/**
 * @template {Row} T
 * @param {{ title: string, kinds: string[], columns: string[], note?: Child, details?: (row: T) => Child }} about
 * @param {T[]} all @param {Notice[]} gaps @param {(row: T) => Child[]} cells
 */
export function chainTable({ title, kinds, columns, note, details }, all, gaps, cells) {
  const id = (/** @type {Row} */ { kind, namespace, name }) => `${kind}/${namespace}/${name}`;
  const shown = all.filter((one) => id(one).includes(parameter("filter")));
  const selected = all.find((one) => id(one) === parameter("object"));
  const row = (/** @type {T} */ one) => {
    const href = changed({ object: one === selected ? "" : id(one) });
    const link = { href, "aria-current": one === selected && "true" };
    const name = h("a.name", link, h("span.muted", {}, `${one.namespace}/`), one.name);
    const finding = one.severity && pill(SEVERITY_TONES[one.severity], one.reason);
    return h(
      "tr",
      { key: id(one), class: one === selected && "selected", "data-kind": one.kind },
      [name, finding, ...cells(one)].map((cell) => h("td", {}, cell)),
    );
  };
  const list = card(
    title,
    field("Filter", "filter", "oninput"),
    shown.length
      ? table(["Name", "Finding", ...columns], shown.slice(0, MAX_ROWS).map(row))
      : empty(missing(gaps, kinds[0]) ?? "None."),
    shown.length > MAX_ROWS && empty(`${shown.length - MAX_ROWS} more; use the filter.`),
    note,
  );
  return [
    notices(gaps.filter(({ kind }) => kinds.includes(kind))),
    h("div.split", { class: !selected && "single" }, list, selected && h("aside.selection", {}, panel(selected, details?.(selected)))),
  ];
}

/** @param {Row} row @param {Child} details What the view itself shows about the object. */
function panel({ kind, namespace, name }, details) {
  const target = `${kind.toLowerCase()}/${name}`;
  return card(
    name,
    [h("span.muted", {}, `${kind} in ${namespace}`), closeLink({ object: "" })],
    when(use("chain", 3, { namespace, target }), ({ findings, chain = [], nearby = [] }) => {
      const unchecked = findings.filter(({ severity }) => severity === "unchecked");
      const summary = h("summary", {}, `${counted(unchecked.length, "check")} could not be run`);
      return [
        findingList(findings.filter((one) => !unchecked.includes(one))),
        block("Dependencies", h("ol.events.chain", {}, below(chain.slice(0, MAX_ROWS)))),
        chain.length > MAX_ROWS && empty(`${chain.length - MAX_ROWS} more.`),
        nearby.length > 0 && block("Elsewhere in the namespace", findingList(nearby)),
        unchecked.length > 0 && h("details.unchecked", {}, summary, findingList(unchecked)),
      ];
    }),
    details,
    manifest(kind, namespace, name),
    commands(kind, namespace, name),
  );
}

/** The links that `object` needs, each followed by its own. @param {ChainLink[]} chain @param {string} [object] @returns {Child} */
function below(chain, object, depth = 0) {
  const own = chain.filter(({ neededBy }) => neededBy === object);
  return own.map((one) => [link(one, Math.min(depth, MAX_DEPTH)), below(chain, one.object, depth + 1)]);
}

/** @param {ChainLink} link @param {number} depth */
function link({ object, severity }, depth) {
  const [kind, key] = object.split(" ");
  const tone = severity ? SEVERITY_TONES[severity] : "good";
  const name = h("a.name.grow", { href: objectLink(kind, key), title: object }, h("span.muted", {}, `${kind} `), key);
  const line = h("div.line", {}, name, severity && severity !== "unchecked" && pill(tone, severity));
  return h("li", { key: object, class: tone, style: { "--depth": String(depth) } }, line);
}
