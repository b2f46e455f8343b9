// The end of a container's log. It follows new lines unless the reader has scrolled up.

import { use } from "../api.js";
import { h } from "../dom.js";
import { age, withoutColours } from "../format.js";
import { banner, choice, empty, when } from "../parts.js";
import { parameter } from "../route.js";

const RUNS = [
  ["false", "Current run"],
  ["true", "Previous run"],
];
/** @type {WeakSet<Element>} */
const scrolledUp = new WeakSet();

/** @param {Event & { target: Element }} event */
function onscroll({ target }) {
  if (target.scrollHeight - target.scrollTop - target.clientHeight > 8) scrolledUp.add(target);
  else scrolledUp.delete(target);
}

/** @param {Element} element */
function follow(element) {
  if (!scrolledUp.has(element)) element.scrollTop = element.scrollHeight;
}

/** @param {Crash} crash */
function crashBanner({ container, exitCode, reason, finished, recovered }) {
  const text = `${container} exited with code ${exitCode}`;
  return banner(recovered ? "idle" : "bad", text, reason && ` (${reason})`, finished ? `, ${age(finished)} ago` : "");
}

/** Unless the reader chooses another, it is the run that crashed. @param {string} namespace @param {Pod} pod */
export function logs(namespace, pod) {
  const names = pod.containers.map(({ name }) => name);
  const down = pod.crashes.filter((crash) => !crash.recovered);
  const container = names.includes(parameter("container")) ? parameter("container") : (down[0]?.container ?? names[0]);
  const crashedBefore = down.some((crash) => crash.container === container && crash.previous);
  const previous = (pod.restarts > 0 && parameter("previous")) || String(crashedBefore);
  const answer = use("logs", 2, { namespace, pod: pod.name, container, previous });
  const props = {
    key: `${pod.name} ${container} ${previous}`,
    tabindex: 0,
    "aria-label": "Log",
    onscroll,
    after: follow,
  };
  return h(
    "section.block",
    { key: "logs" },
    h(
      "div.line",
      {},
      h("h3.grow", {}, `Log of ${pod.name}`),
      names.length > 1 &&
        choice(
          "Container",
          "container",
          names.map((name) => [name]),
          container,
        ),
      pod.restarts > 0 && choice("Run", "previous", RUNS, previous),
    ),
    pod.crashes.map(crashBanner),
    when(answer, (text) => (text ? h("pre.log", props, withoutColours(text)) : empty("The log is empty."))),
  );
}
