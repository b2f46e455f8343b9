// The end of a container's log. It follows new lines unless the reader has scrolled up.

import { use } from "../api.js";
import { h } from "../dom.js";
import { choice, empty, when } from "../parts.js";
import { parameter } from "../route.js";

/** The sequences that set colours on a terminal. */
const COLOURS = /\x1b\[[0-9;]*m/g;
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

/** @param {string} namespace @param {Pod} pod */
export function logs(namespace, pod) {
  const names = pod.containers.map(({ name }) => name);
  const container = names.includes(parameter("container")) ? parameter("container") : names[0];
  const previous = pod.restarts > 0 ? parameter("previous") : "";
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
        ),
      pod.restarts > 0 &&
        choice("Run", "previous", [
          ["", "Current run"],
          ["true", "Previous run"],
        ]),
    ),
    when(answer, (text) => (text ? h("pre.log", props, text.replace(COLOURS, "")) : empty("The log is empty."))),
  );
}
