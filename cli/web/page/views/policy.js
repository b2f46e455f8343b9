// Who may talk to whom: a matrix of workloads, and the rules that decide the selected pair.

import { use } from "../api.js";
import { h } from "../dom.js";
import { counted } from "../format.js";
import { cut, missing, notices, when } from "../knowledge.js";
import { linked, objectLink } from "../links.js";
import { arrowKeys, banner, card, choice, empty, facts, field, pill } from "../parts.js";
import { changed, parameter, to } from "../route.js";
import { closeLink, selection } from "../selection.js";
import { drops } from "./drops.js";

/** @typedef {{ tone: Tone, sign: string, text: string }} Summary */

/** @type {Record<string, Summary>} */
const SUMMARIES = {
  allowed: { tone: "good", sign: "✓", text: "allowed" },
  partly: { tone: "warn", sign: "◐", text: "some ports" },
  audited: { tone: "accent", sign: "!", text: "allowed by audit mode" },
  denied: { tone: "bad", sign: "×", text: "denied" },
};

/** @param {PortVerdict[]} verdicts */
function summary(verdicts) {
  const allowed = verdicts.filter(({ egress, ingress }) => egress.allowed && ingress.allowed);
  if (allowed.length < verdicts.length) return allowed.length ? SUMMARIES.partly : SUMMARIES.denied;
  return allowed.some(({ egress, ingress }) => egress.audited || ingress.audited)
    ? SUMMARIES.audited
    : SUMMARIES.allowed;
}

/** @param {Endpoint} endpoint */
function id({ namespace, name }) {
  return namespace ? `${namespace}/${name}` : name;
}

/** Unlike its name, this tells two workloads of different kinds apart. @param {Endpoint} endpoint */
function key(endpoint) {
  return [endpoint.kind, id(endpoint)].filter(Boolean).join("/");
}

/** @param {Endpoint} endpoint @param {Record<string, unknown>} props */
function endpointLink(endpoint, props = {}) {
  const { role, namespace, name } = endpoint;
  if (role !== "workload") return name;
  const href = to("workloads", { workload: key(endpoint) });
  return h("a.object", { href, ...props }, h("span.muted", {}, `${namespace}/`), h("span", {}, name));
}

/** The panel has the same links, so the keyboard passes these. @param {Endpoint} endpoint */
function heading(endpoint) {
  return h("span", { title: id(endpoint) }, endpointLink(endpoint, { tabindex: -1 }));
}

export function policyView() {
  const [namespace, port, outside] = ["namespace", "port", "outside"].map(parameter);
  const answer = use("policy", 3, { namespace, port: port.trim(), outside: outside.trim() });
  const namespaces = [...new Set([namespace, ...(answer.data?.namespaces ?? [])])].filter(Boolean);
  const filters = [
    choice("Namespace", "namespace", [["", "All namespaces"], ...namespaces.map((name) => [name])]),
    field("Port, as 53/udp", "port", "onchange"),
    field("Outside address", "outside", "onchange"),
  ];
  const pair = parameter("from") && `${parameter("from")} to ${parameter("to")}`;
  const side = [answer.data && panel(answer.data), drops(namespace)];
  return [
    notices(answer.data?.notices ?? []),
    h(
      "div.split",
      {},
      card("Who may talk to whom", filters, when(answer, keptMatrix)),
      pair ? selection(pair, side) : h("aside", {}, side),
    ),
  ];
}

/** @type {{ data?: Matrix, hash?: string, drawing?: Child }} */
let kept = {};

/** The page is drawn every second, and the matrix can have 1,700 cells. @param {Matrix} data */
function keptMatrix(data) {
  const { hash } = location;
  if (kept.data !== data || kept.hash !== hash) kept = { data, hash, drawing: matrix(data) };
  return kept.drawing;
}

/** @param {Matrix} data */
function matrix({ endpoints, verdicts, omitted, notices }) {
  if (!endpoints.length) {
    const unknown = notices.some(({ kind, state }) => kind === "NetworkPolicy" && state === "unreadable");
    return empty(
      missing(notices, "NetworkPolicy") ??
        missing(notices, "Pod") ??
        (unknown ? "Some policies could not be read." : "No running pod uses the pod network."),
    );
  }
  const keys = endpoints.map(key);
  const [chosenRow, chosenColumn] = ["from", "to"].map((end) => keys.indexOf(parameter(end)));
  const hasChoice = chosenRow >= 0 && chosenColumn >= 0;
  const cell = (/** @type {number} */ row, /** @type {number} */ column) => {
    const [from, to, ports] = [endpoints[row], endpoints[column], verdicts[row][column]];
    const { tone, sign, text } = ports.length ? summary(ports) : { tone: "none", sign: "", text: "does not apply" };
    const label = `${id(from)} to ${id(to)}: ${text}${ports.length && to.omittedPorts ? ` on the first ${ports.length} ports` : ""}`;
    const isChosen = row === chosenRow && column === chosenColumn;
    const props = {
      class: tone,
      title: label,
      "aria-label": label,
      "aria-current": isChosen && "true",
      tabindex: (hasChoice ? isChosen : row + column === 0) ? 0 : -1,
    };
    return h("td", {}, h("a.cell", { ...props, href: changed({ from: keys[row], to: keys[column] }) }, sign));
  };
  // DNS opens no connections.
  const rows = endpoints.map(
    (from, row) =>
      from.role !== "dns" &&
      h(
        "tr",
        {},
        h("th", { scope: "row" }, heading(from)),
        endpoints.map((_, column) => cell(row, column)),
      ),
  );
  const head = h(
    "tr",
    {},
    h("td.corner", {}, "from ↓  to →"),
    endpoints.map((to) => h("th", { scope: "col" }, heading(to))),
  );
  return [
    notices.some(({ state }) => state !== "stale") &&
      banner("warn", "Not all policies and objects are known, so a verdict may be wrong."),
    omitted > 0 &&
      banner(
        "warn",
        `${counted(omitted, "more workload")} would not fit. Choose a namespace, or use litek8s policy explain.`,
      ),
    h(
      "div.scroll",
      {},
      h(
        "table.matrix",
        { class: endpoints.length > 16 && "dense", onkeydown: arrowKeys("a.cell", endpoints.length) },
        h("thead", {}, head),
        h("tbody", {}, rows),
      ),
    ),
    h(
      "ul.keys",
      {},
      Object.values(SUMMARIES).map(({ tone, sign, text }) => h("li", {}, h("span.cell", { class: tone }, sign), text)),
    ),
  ];
}

/** @param {Matrix} data */
function panel({ endpoints, verdicts, reasons, policies }) {
  const [row, column] = ["from", "to"].map((end) =>
    endpoints.findIndex((endpoint) => key(endpoint) === parameter(end)),
  );
  if (row < 0 || column < 0) {
    const about = `This shows the effect of ${counted(policies, "policy", "policies")} on one pod of each workload, on the ports that the destination declares. No packet is sent.`;
    return (
      endpoints.length > 0 &&
      card("Rules", null, empty("Choose a cell to see the rule that decides at each end."), empty(about))
    );
  }
  const end = (/** @type {Endpoint} */ endpoint) => [
    endpointLink(endpoint),
    h(
      "p.muted",
      {},
      endpoint.pod
        ? ["pod ", objectLink("Pod", `${endpoint.namespace}/${endpoint.pod}`, endpoint.pod)]
        : endpoint.addresses[0],
    ),
  ];
  const side = (/** @type {string} */ name, /** @type {SideVerdict} */ { allowed, reason }) =>
    h(
      "p",
      { class: !allowed && "problem" },
      h("strong", {}, `${name}: `),
      linked(reasons[reason], { kind: "NetworkPolicy" }),
    );
  const item = (/** @type {PortVerdict} */ verdict) => {
    const { tone, text } = summary([verdict]);
    return h(
      "li",
      {},
      h("div.line", {}, h("code.grow", {}, verdict.port), pill(tone, text)),
      side("Egress", verdict.egress),
      side("Ingress", verdict.ingress),
    );
  };
  const ports = verdicts[row][column];
  return card(
    "Rules",
    closeLink({ from: "", to: "" }),
    facts([
      ["From", end(endpoints[row])],
      ["To", end(endpoints[column])],
    ]),
    h(
      "section.block",
      {},
      ports.length
        ? h("ul.items", {}, ports.map(item))
        : empty("Neither end is a pod, or the two ends have no IP family in common."),
      cut(endpoints[column].omittedPorts, "Enter a port to check it."),
    ),
  );
}
