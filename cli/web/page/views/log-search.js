// Searches the logs of all pods of a workload.

import { use } from "../api.js";
import { h } from "../dom.js";
import { counted, withoutColours } from "../format.js";
import { when } from "../knowledge.js";
import { banner, empty, field } from "../parts.js";
import { changed, parameter } from "../route.js";

/** @param {string} kind @param {string} namespace @param {string} name */
export function logSearch(kind, namespace, name) {
  const text = parameter("find");
  return h(
    "section.block",
    { key: "log-search" },
    h("div.line.wraps", {}, h("h3.grow", {}, "Logs of all pods"), field("Search the logs", "find", "onchange")),
    text && when(use("log_search", 10, { kind, namespace, name, text }), matches),
  );
}

/** @param {Routes["log_search"]} found */
function matches({ lines, older, searched, gaps }) {
  const line = (/** @type {(typeof lines)[0]} */ { time, pod, container, previous, text }) => {
    const href = changed({ pod, container, run: previous ? "previous" : "current" });
    const source = h("a.object", { href }, `${pod}/${container}`, previous && " (previous run)");
    return [
      h("span.muted", {}, `${new Date(time / 1000).toLocaleTimeString("en-GB")} `, source, " "),
      `${withoutColours(text)}\n`,
    ];
  };
  return [
    gaps.map((gap) => banner("warn", gap)),
    older > 0 && h("p.empty.cut", {}, `${counted(older, "older match is", "older matches are")} not shown.`),
    lines.length
      ? h("pre.code.matches", { tabindex: 0, "aria-label": "Matching lines" }, lines.map(line))
      : empty(searched ? `No match in ${counted(searched, "log")}.` : "No log could be searched."),
    searched > 0 && h("p.muted.scope", {}, "Files that a node has rotated are not searched."),
  ];
}
