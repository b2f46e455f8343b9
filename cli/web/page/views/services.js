// Ingresses and Services with their addresses.

import { use } from "../api.js";
import { chainTable } from "../chain.js";
import { deletion, kubectl } from "../commands.js";
import { h } from "../dom.js";
import { incomplete, when } from "../knowledge.js";
import { facts, pill } from "../parts.js";

/** @param {string[]} all */
function lines(all) {
  return all.length > 0 && h("pre.addresses", {}, [...new Set(all)].join("\n"));
}

export function servicesView() {
  return when(use("inventory", 2), ({ entrances, notices }) => {
    /** @param {Entrance} entrance */
    const endpointsOf = ({ type, endpoints }) =>
      endpoints
        ? readiness(endpoints)
        : type !== null && type !== "ExternalName" && incomplete(notices, "EndpointSlice");
    /** @type {import("../chain.js").Subject<Entrance>} */
    const subject = {
      id: "services",
      area: "services",
      title: "Ingresses and Services",
      kinds: ["Service", "Ingress", "EndpointSlice"],
      columns: [
        { title: "Type", class: "muted", cell: (one) => one.type ?? one.kind },
        { title: "Endpoints", cell: endpointsOf, number: (one) => one.endpoints?.[0] },
        { title: "Addresses", cell: (one) => lines(one.addresses) },
        { title: "Ports", cell: (one) => lines(one.ports) },
      ],
      summary: (one) =>
        facts([
          ["Addresses", lines(one.addresses)],
          ["Ports", lines(one.ports)],
          ["Endpoints", endpointsOf(one)],
        ]),
      commands,
    };
    return chainTable(subject, entrances, notices);
  });
}

/** @param {[number, number]} counts */
function readiness([ready, all]) {
  const text = all ? `${ready} of ${all} ready` : "none";
  return ready < all ? pill("warn", text) : h("span", { class: !all && "muted" }, text);
}

/** @param {Entrance} entrance @returns {import("../commands.js").Command[]} */
function commands({ kind, namespace, name, forwardable }) {
  /** @param {number} port @returns {import("../commands.js").Command} */
  const forward = (port) => [
    `Forward port ${port}`,
    kubectl(namespace, "port-forward", `service/${name}`, `:${port}`),
    "kubectl chooses a free local port, and prints it.",
  ];
  return [...forwardable.map(forward), deletion(kind, namespace, name)];
}
