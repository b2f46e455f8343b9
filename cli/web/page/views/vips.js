// Every VIP with its node and the reason for it, those that have no node, and the Events of their moves.

import { use } from "../api.js";
import { h } from "../dom.js";
import { findingList, findingsWith } from "../findings.js";
import { age } from "../format.js";
import { banner, card, empty, events, field, missing, nodeLink, notices, pill, table } from "../parts.js";
import { parameter } from "../route.js";

/** @param {Cluster} cluster */
export function vipsView(cluster) {
  // Older controllers record no reason.
  const { data, failure } = cluster.vips.some((vip) => !vip.reason) ? use("placements", 10) : {};
  const services = data?.services ?? [];
  const explained = new Map(
    services.flatMap(({ addresses }) => addresses.map((one) => [`${one.address} ${one.node}`, one.explanation])),
  );
  const matches = (/** @type {Vip} */ vip) =>
    `${vip.address} ${vip.services.join(" ")} ${vip.node}`.includes(parameter("filter"));
  const row = (/** @type {Vip} */ vip) =>
    h(
      "tr",
      { key: vip.address },
      h("td", {}, h("code.address", {}, vip.address)),
      h("td.lines", {}, vip.services.join("\n")),
      h("td", {}, nodeLink(vip.node)),
      h("td", {}, vip.ready ? pill("good", "ready") : pill("warn", "not ready")),
      h("td.muted", {}, age(vip.since)),
      h(
        "td.wrap",
        {},
        vip.reason ?? explained.get(`${vip.address} ${vip.node}`),
        vip.problem && h("p.problem", {}, vip.problem),
      ),
    );
  const rows = cluster.vips.filter(matches).map(row);
  const findings = findingList(findingsWith(({ area }) => area === "vips"));
  return [
    notices(cluster.notices.filter(({ kind }) => kind !== "Node" && kind !== "Pod")),
    failure && banner("warn", `Failed to explain some placements: ${failure.message}`),
    h(
      "div.split",
      {},
      h(
        "div.stack",
        {},
        findings && card("Needs attention", null, findings),
        card(
          "Virtual IPs",
          field("Filter", "filter", "oninput"),
          rows.length
            ? table(["Address", "Service", "Node", "Status", "Age", "Why this node"], rows)
            : empty(missing(cluster.notices, "VipAddress") ?? "No VIPs."),
        ),
      ),
      h(
        "aside",
        {},
        card("Moves", null, events(cluster.vipEvents, missing(cluster.notices, "Event") ?? "No recent moves.")),
      ),
    ),
  ];
}
