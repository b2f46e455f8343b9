// Searches the logs of all pods of a workload.

import { use } from "../api.js";
import { h } from "../dom.js";
import { counted, withoutColours } from "../format.js";
import { banner, empty, field, when } from "../parts.js";
import { parameter } from "../route.js";

/** @param {string} kind @param {string} namespace @param {string} name */
export function logSearch(kind, namespace, name) {
  const text = parameter("find");
  return h(
    "section.block",
    { key: "log-search" },
    h("div.line", {}, h("h3.grow", {}, "Logs of all pods"), field("Search the logs", "find", "onchange")),
    text && when(use("log_search", 10, { kind, namespace, name, text }), matches),
  );
}

/** @param {Routes["log_search"]} found */
function matches({ lines, searched, gaps }) {
  const line = (/** @type {(typeof lines)[0]} */ { time, source, text }) => [
    h("span.muted", {}, `${new Date(time / 1000).toLocaleTimeString("en-GB")} ${source} `),
    `${withoutColours(text)}\n`,
  ];
  return [
    gaps.map((gap) => banner("warn", gap)),
    lines.length
      ? h("pre.code.matches", { tabindex: 0, "aria-label": "Matching lines" }, lines.map(line))
      : empty(`No match in the last 2,000 lines of ${counted(searched, "log")}.`),
  ];
}
