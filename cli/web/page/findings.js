// The findings of `litek8s doctor`, for every view that shows some.

import { use } from "./api.js";
import { withCommands } from "./commands.js";
import { h } from "./dom.js";
import { counted } from "./format.js";
import { printed } from "./hidden.js";
import { cut, outage, unknown, when } from "./knowledge.js";
import { linked, namespaceOf, titleLink } from "./links.js";
import { empty, pill } from "./parts.js";
import { to } from "./route.js";

/** @type {Record<Finding["severity"], Tone>} */
export const SEVERITY_TONES = { error: "bad", warning: "warn", unchecked: "idle" };
/** For `when`: a view does not wait for the findings. */
export const CHECKING = { waiting: h("p.empty.pending", {}, "Checking…") };
const READ_THE_LOG = /read the log with `kubectl logs [^`]*`/;
const MAX_OF_OBJECT = 20;

export function diagnosis() {
  return use("findings", 2);
}

/** The worst that was found about an object. @param {string} object Such as `Node a`. */
export function problemOf(object) {
  const [severity, reason] = diagnosis().data?.verdicts[object] ?? [];
  return severity && severity !== "unchecked" && pill(SEVERITY_TONES[severity], reason);
}

/** The same for a table, which also says if the object was not checked. @param {string} object */
export function verdict(object) {
  const { data, failure } = diagnosis();
  if (!data && !failure && !outage()) return unknown("checking…");
  return problemOf(object) || ((!data?.answered || data.verdicts[object]) && unknown("not checked"));
}

/** Below a table of verdicts, in which an empty cell would otherwise mean that all is well. @param {string} area */
export function uncheckedNote(area) {
  const count = countFindings((one) => one.area === area && one.severity === "unchecked");
  const link = h("a.object", { href: to("doctor") }, counted(count, "check"));
  return count > 0 && h("p.muted.scope", {}, "There may be more findings, because ", link, " could not be run.");
}

/** How many findings there are, also beyond those that are listed. @param {(count: FindingCount) => boolean} matches */
export function countFindings(matches) {
  return (
    diagnosis()
      .data?.counts.filter(matches)
      .reduce((sum, { count }) => sum + count, 0) ?? 0
  );
}

/**
 * The findings about an object, or with an effect on it.
 * @param {string} object
 * @param {{ otherwise?: Child, maxEffects?: number, isWell?: boolean }} options If it is well, failed nodes are folded.
 */
export function findingsAbout(object, { otherwise, maxEffects = 2, isWell = false } = {}) {
  const draw = (/** @type {Finding[]} */ all) => {
    const shown = all.slice(0, MAX_OF_OBJECT);
    const { past = [], own = [] } = Object.groupBy(shown, (one) => (isWell && one.area === "nodes" ? "past" : "own"));
    const summary = h("summary", {}, "A node on which it had pods has failed");
    return [
      findingList(own, maxEffects) || otherwise,
      past.length > 0 && h("details.unchecked", {}, summary, findingList(past, maxEffects)),
      cut(all.length - shown.length),
    ];
  };
  return when(use("findings_about", 2, { object }), draw, CHECKING);
}

/** The problems, and the checks that could not be run in a folded list. @param {Finding[]} findings @param {number} limit */
export function problemsFirst(findings, limit = Infinity) {
  const { unchecked = [], problems = [] } = Object.groupBy(findings, (one) =>
    one.severity === "unchecked" ? "unchecked" : "problems",
  );
  const summary = h("summary", {}, `${counted(unchecked.length, "check")} could not be run`);
  return [
    findingList(problems.slice(0, limit)) ||
      empty(unchecked.length ? "No problems found in what could be checked." : "No problems found."),
    problems.length > limit && empty(h("a", { href: to("doctor") }, "There are more findings.")),
    unchecked.length > 0 && h("details.unchecked", {}, summary, findingList(unchecked)),
  ];
}

/** @param {FindingLog} log @param {string} text */
function logLink({ namespace, pod, container, ended }, text) {
  return h(
    "a.log-link",
    { href: to("workloads", { namespace, pod, container, run: ended ? "ended" : "current" }) },
    text,
  );
}

/** @param {Finding} finding */
function fix({ object, cure, log }) {
  const advice = (/** @type {string} */ text) => withCommands(text, namespaceOf(object));
  if (!log) return cure && h("p.cure", {}, advice(cure));
  const [before, after] = cure.split(READ_THE_LOG);
  if (after !== undefined) return h("p.cure", {}, advice(before), logLink(log, "read the log"), advice(after));
  return [cure && h("p.cure", {}, advice(cure)), h("p", {}, logLink(log, "Open the log"))];
}

/** @param {Finding[]} findings @param {number} maxEffects */
export function findingList(findings, maxEffects = 2) {
  // It may quote a pod, whose words must not look like a command that we suggest.
  const text = (/** @type {Finding} */ { object, message, output }) => [
    linked(message, { namespace: namespaceOf(object) }),
    printed(output),
  ];
  const effect = (/** @type {Finding} */ one) =>
    h(
      "p.effect",
      {},
      h("strong", {}, titleLink(one.object)),
      ": ",
      text(one),
      one.log && [" ", logLink(one.log, "Open the log")],
    );
  const item = (/** @type {Finding} */ finding) => {
    const { severity, object, reason, effects = [] } = finding;
    return h(
      "li",
      { key: `${object} ${reason}` },
      h(
        "div.line",
        {},
        pill(SEVERITY_TONES[severity], severity),
        h("strong", {}, titleLink(object)),
        h("span.muted", {}, reason),
      ),
      h("p", {}, text(finding)),
      effects.slice(0, maxEffects).map(effect),
      maxEffects > 0 && effects.length > maxEffects && h("p.effect", {}, `and ${effects.length - maxEffects} more`),
      fix(finding),
    );
  };
  return findings.length > 0 && h("ul.items.findings", {}, findings.map(item));
}
