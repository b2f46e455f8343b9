// Ingresses and Services with their addresses.

import { use } from "../api.js";
import { chainTable } from "../chain.js";
import { h } from "../dom.js";
import { when } from "../parts.js";

const ABOUT = { title: "Ingresses and Services", kinds: ["Service", "Ingress"], columns: ["Kind", "Addresses", "Ports"] };

export function servicesView() {
  const lines = (/** @type {string[]} */ all) => h("pre", {}, [...new Set(all)].join("\n"));
  return when(use("inventory", 3), ({ entrances, notices }) =>
    chainTable(ABOUT, entrances, notices, (one) => [h("span.muted", {}, one.kind), lines(one.addresses), lines(one.ports)]),
  );
}
