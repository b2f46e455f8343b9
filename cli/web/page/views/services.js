// Ingresses and Services with their addresses.

import { use } from "../api.js";
import { chainTable } from "../chain.js";
import { h } from "../dom.js";
import { pill, when } from "../parts.js";

const ABOUT = { title: "Ingresses and Services", kinds: ["Service", "Ingress"], columns: ["Type", "Endpoints", "Addresses", "Ports"] };

export function servicesView() {
  const lines = (/** @type {string[]} */ all) => h("pre", {}, [...new Set(all)].join("\n"));
  return when(use("inventory", 3), ({ entrances, notices }) =>
    chainTable(ABOUT, entrances, notices, (one) => [
      h("span.muted", {}, one.type ?? one.kind),
      one.endpoints && endpoints(one.endpoints),
      lines(one.addresses),
      lines(one.ports),
    ]),
  );
}

/** @param {[number, number]} counts */
function endpoints([ready, all]) {
  const text = all ? `${ready} of ${all} ready` : "none";
  return ready < all ? pill("warn", text) : h("span", { class: !all && "muted" }, text);
}
