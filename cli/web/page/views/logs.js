// The end of a container's log. It follows new lines unless the reader has scrolled up.

import { use } from "../api.js";
import { h } from "../dom.js";
import { age, counted, withoutColours } from "../format.js";
import { when } from "../knowledge.js";
import { linked } from "../links.js";
import { banner, choice, empty } from "../parts.js";
import { parameter } from "../route.js";

const RUNS = [
  ["current", "Current run"],
  ["previous", "Previous run"],
];
/** @type {WeakSet<Element>} */
const scrolledUp = new WeakSet();
/** @type {WeakSet<Element>} */
const revealed = new WeakSet();

/** @param {Event & { target: Element }} event */
function onscroll({ target }) {
  if (target.scrollHeight - target.scrollTop - target.clientHeight > 8) scrolledUp.add(target);
  else scrolledUp.delete(target);
}

/** @param {Element} element */
function follow(element) {
  if (!scrolledUp.has(element)) element.scrollTop = element.scrollHeight;
  // A link to one run has led here.
  if (parameter("run") && !revealed.has(element)) element.scrollIntoView({ block: "nearest" });
  revealed.add(element);
}

/** @param {Container} container */
function endBanner({ name, ended }) {
  if (!ended || (ended.exitCode === 0 && !ended.isCrash)) return null;
  const { exitCode, reason, finished, isCrash } = ended;
  const text = `${name} exited with code ${exitCode}`;
  return banner(isCrash ? "bad" : "idle", text, reason && ` (${reason})`, finished ? `, ${age(finished)} ago` : "");
}

/** Unless the reader chooses another, it is the one that crashed. @param {Pod} pod @returns {Container | undefined} */
export function chosenContainer({ containers }) {
  return (
    containers.find(({ name }) => name === parameter("container")) ??
    containers.find(({ ended }) => ended?.isCrash) ??
    containers.find(({ isRunning }) => isRunning) ??
    containers[0]
  );
}

/** The run `ended` is the last that has ended, which becomes the previous one when the container restarts. @param {Container} container */
function showsPrevious({ ended, hasPrevious }) {
  const run = parameter("run") || (ended?.isCrash ? "ended" : "current");
  return run === "ended" ? Boolean(ended?.isPrevious) : run === "previous" && hasPrevious;
}

/** @param {string} namespace @param {Pod} pod */
export function logs(namespace, pod) {
  const container = chosenContainer(pod);
  if (!container) return null;
  const previous = showsPrevious(container);
  const props = {
    key: `${pod.name} ${container.name} ${previous} ${parameter("run")}`,
    tabindex: 0,
    "aria-label": "Log",
    onscroll,
    after: follow,
  };
  const draw = (/** @type {Routes["logs"]} */ { lines, hasOlder }) => [
    lines.length ? h("pre.log", props, withoutColours(lines.join("\n"))) : empty("The log is empty."),
    hasOlder && h("p.empty.cut", {}, `Only the last ${counted(lines.length, "line")} are shown.`),
  ];
  const content = () => {
    if (pod.silentHost) return empty("The log cannot be read: ", linked(pod.silentHost), ".");
    if (!container.isRunning && !container.ended) return empty("The container has not started.");
    return when(
      use("logs", 2, { namespace, pod: pod.name, container: container.name, previous: String(previous) }),
      draw,
    );
  };
  return h(
    "section.block",
    { key: "logs" },
    h(
      "div.line.wraps",
      {},
      h("h3.grow", {}, `Log of ${pod.name}`),
      pod.containers.length > 1 &&
        choice(
          "Container",
          "container",
          pod.containers.map(({ name }) => [name]),
          container.name,
        ),
      container.hasPrevious && choice("Run", "run", RUNS, previous ? "previous" : "current"),
    ),
    pod.containers.map(endBanner),
    content(),
  );
}
