// How clients reach the cluster and how its pods reach out, in the words of `litek8s tree`.

import { use } from "../api.js";
import { withCommands } from "../commands.js";
import { h } from "../dom.js";
import { SEVERITY_TONES } from "../findings.js";
import { none, notices, when } from "../knowledge.js";
import { linked, objectLink } from "../links.js";
import { card, pill } from "../parts.js";
import { publicPorts } from "./public-ports.js";

/** The kinds, each with its title and with how to get one. */
const SECTIONS = [
  ["VipNetwork", "VIP networks", "A VipNetwork gives Services addresses of their own."],
  ["BgpPeer", "BGP sessions", "A BgpPeer names a router to which the nodes advertise VIPs."],
  ["VipGateway", "Gateways", "A VipGateway sends traffic through pods."],
  ["MeshPeer", "Laptops and phones", "Run `litek8s peer add NAME` to connect a laptop or phone to the mesh."],
  ["Service", "Client addresses", "The annotation `litek8s.dev/preserve-client-address` keeps the client's source IP."],
];

export function networkView() {
  return when(use("network", 2), ({ servers, network, notices: gaps, public: offered }) => {
    const section = (/** @type {string[]} */ [kind, title, hint]) =>
      card(title, null, list(network.filter((item) => item.kind === kind)) || none(gaps, kind, withCommands(hint)));
    return [
      notices(gaps),
      h("div.network", {}, servers.length > 0 && card("Servers", null, list(servers)), SECTIONS.map(section)),
      publicPorts(offered, gaps),
    ];
  });
}

/** @param {Item[]} items @returns {Child} */
function list(items) {
  const row = (/** @type {Item} */ { kind, name, status, severity, problem, owns = [] }) =>
    h(
      "li",
      { key: `${kind} ${name}`, "data-kind": kind },
      h(
        "div.line",
        {},
        h("strong", { title: kind }, objectLink(kind === "Session" ? "Node" : kind, name)),
        h("span.muted.grow", {}, linked(status, { kind: "Service" })),
        severity && pill(SEVERITY_TONES[severity], severity),
      ),
      problem && h("p.problem", {}, linked(problem)),
      list(owns),
    );
  return items.length > 0 && h("ul.items", {}, items.map(row));
}
