// A table of objects, and beside it what the selected one depends on, as `litek8s doctor KIND/NAME` follows it.

import { use } from "./api.js";
import { commands } from "./commands.js";
import { details } from "./details.js";
import { h } from "./dom.js";
import { CHECKING, SEVERITY_TONES, findingList, problemsFirst, uncheckedNote, verdict } from "./findings.js";
import { cut, noneFiltered, notices, unknown, when } from "./knowledge.js";
import { titleLink } from "./links.js";
import { manifest } from "./manifest.js";
import { block, card, field, nameLink, pill } from "./parts.js";
import { changed, parameter, passesFilter } from "./route.js";
import { closeLink, selection } from "./selection.js";
import { table } from "./table.js";
import { objectPanel } from "./views/object.js";

const MAX_LINKS = 300;
/** Deeper links are not indented further. */
const MAX_DEPTH = 8;

/**
 * @template {Row} T
 * @typedef {object} Subject
 * @property {string} id Of the table.
 * @property {string} title
 * @property {string} area That of its findings.
 * @property {string[]} kinds Those that it needs, its own first.
 * @property {import("./table.js").Column<T>[]} columns
 * @property {Child} [note]
 * @property {(row: T) => Child} summary What the view itself shows about an object.
 * @property {(row: T) => import("./commands.js").Command[]} [commands]
 */

/** @template {Row} T @param {Subject<T>} subject @param {T[]} all @param {Notice[]} gaps */
export function chainTable(subject, all, gaps) {
  const id = (/** @type {Row} */ { kind, namespace, name }) => `${kind}/${namespace}/${name}`;
  const [shown, chosen] = [all.filter((one) => passesFilter(id(one))), parameter("object")];
  const selected = all.find((one) => id(one) === chosen);
  /** @type {import("./table.js").Column<T>[]} */
  const columns = [
    {
      title: "Name",
      class: "names",
      cell: (one) =>
        nameLink(changed({ object: one === selected ? "" : id(one) }), one.namespace, one.name, one === selected),
    },
    { title: "Finding", cell: ({ kind, namespace, name }) => verdict(`${kind} ${namespace}/${name}`) },
    ...subject.columns,
  ];
  const row = (/** @type {T} */ one) => ({
    key: id(one),
    class: one === selected && "selected",
    "data-kind": one.kind,
  });
  const list = card(
    subject.title,
    field("Filter", "filter", "oninput"),
    shown.length ? table(subject.id, columns, shown, row) : noneFiltered(gaps, subject.kinds[0], "None."),
    shown.length > 0 && uncheckedNote(subject.area),
    subject.note,
  );
  const [kind, namespace, name] = chosen.split("/");
  const close = closeLink({ object: "" });
  return [
    notices(gaps, subject.kinds),
    h(
      "div.split",
      { class: !chosen && "single" },
      list,
      chosen &&
        selection(chosen, selected ? panel(subject, selected, close) : objectPanel(kind, namespace, name, close)),
    ),
  ];
}

/** @template {Row} T @param {Subject<T>} subject @param {T} row @param {Child} close */
function panel(subject, row, close) {
  const { kind, namespace, name } = row;
  const answer = use("chain", 3, { namespace, target: `${kind.toLowerCase()}/${name}` });
  const draw = (/** @type {Routes["chain"]} */ { findings, chain = [] }) => [
    block("Findings", problemsFirst(findings)),
    chain.length > 0 &&
      block("Dependencies", h("ol.events.chain", {}, below(chain.slice(0, MAX_LINKS))), cut(chain.length - MAX_LINKS)),
  ];
  // A pod that an application calls may be what is wrong with it. Nothing elsewhere explains a volume.
  const nearby = (kind !== "PersistentVolumeClaim" && answer.data?.nearby) || [];
  return card(
    name,
    [h("span.muted", {}, `${kind} in ${namespace}`), close],
    subject.summary(row),
    when(answer, draw, { ...CHECKING, absent: "This object has not been checked yet." }),
    manifest(kind, namespace, name),
    commands(kind, namespace, name, subject.commands?.(row)),
    details(kind, namespace, name),
    nearby.length > 0 &&
      h("details.block", { key: "nearby" }, h("summary", {}, "Other findings in the namespace"), findingList(nearby)),
  );
}

/** The links that `object` needs, each followed by its own. @param {ChainLink[]} chain @param {string} [object] @returns {Child} */
function below(chain, object, depth = 0) {
  const own = chain.filter(({ neededBy }) => neededBy === object);
  return own.map((one) => [link(one, Math.min(depth, MAX_DEPTH)), below(chain, one.object, depth + 1)]);
}

/** @param {ChainLink} link @param {number} depth */
function link({ object, severity }, depth) {
  const tone = severity ? SEVERITY_TONES[severity] : "good";
  const state = severity === "unchecked" ? unknown("not checked") : severity && pill(tone, severity);
  const line = h("div.line", {}, h("span.grow", {}, titleLink(object)), state);
  return h("li", { key: object, class: tone, style: { "--depth": String(depth) } }, line);
}
