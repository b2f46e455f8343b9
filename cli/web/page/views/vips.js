// Every VIP with its node and the reason for it, those that have no node, and the Events of their moves.

import { use } from "../api.js";
import { events } from "../details.js";
import { h } from "../dom.js";
import { CHECKING, diagnosis, findingList } from "../findings.js";
import { age } from "../format.js";
import { noneFiltered, notices, when } from "../knowledge.js";
import { linked, objectLink, objectLinks } from "../links.js";
import { banner, card, field, pill } from "../parts.js";
import { passesFilter } from "../route.js";
import { table } from "../table.js";

/** @param {Cluster} cluster */
export function vipsView(cluster) {
  // Older controllers record no reason.
  const { data, failure } = cluster.vips.some((vip) => !vip.reason) ? use("placements", 3) : {};
  const services = data?.services ?? [];
  const explained = new Map(
    services.flatMap(({ addresses }) => addresses.map((one) => [`${one.address} ${one.node}`, one.explanation])),
  );
  const why = (/** @type {Vip} */ vip) => [
    linked(vip.reason ?? explained.get(`${vip.address} ${vip.node}`) ?? "", { kind: "Service" }),
    vip.problem && h("p.problem", {}, linked(vip.problem)),
  ];
  /** @type {import("../table.js").Column<Vip>[]} */
  const columns = [
    { title: "Address", cell: (vip) => h("code.address", {}, vip.address) },
    { title: "Service", class: "names", cell: (vip) => objectLinks("Service", vip.services) },
    { title: "Node", class: "names", cell: (vip) => objectLink("Node", vip.node) },
    { title: "Status", cell: (vip) => (vip.ready ? pill("good", "ready") : pill("warn", "not ready")) },
    { title: "Age", class: "muted", cell: (vip) => age(vip.since), number: (vip) => vip.since && -vip.since },
    { title: "Why this node", class: "wrap", cell: why },
  ];
  const shown = cluster.vips.filter((vip) => passesFilter(vip.address, vip.node, ...vip.services));
  const attention = (/** @type {Routes["findings"]} */ { findings }) => {
    const own = findings.filter((one) => [one, ...(one.effects ?? [])].some(({ area }) => area === "vips"));
    const list = findingList(own.filter(({ severity }) => severity !== "unchecked"));
    return list && card("Needs attention", null, list);
  };
  return [
    notices(cluster.notices, ["VipAddress", "Service", "Event"]),
    failure && banner("warn", `Failed to explain some placements: ${failure.message}`),
    h(
      "div.split",
      {},
      h(
        "div.stack",
        {},
        when(diagnosis(), attention, CHECKING),
        card(
          "Virtual IPs",
          field("Filter", "filter", "oninput"),
          shown.length
            ? table("vips", columns, shown, (vip) => ({ key: vip.address }))
            : noneFiltered(cluster.notices, "VipAddress", "No VIP is assigned to a node."),
        ),
      ),
      h("aside", {}, card("Moves", null, events(cluster.vipEvents, cluster.notices, "No recent moves."))),
    ),
  ];
}
