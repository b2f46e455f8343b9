// What the cluster offers on each public address, as `litek8s doctor` lists it.

import { h } from "../dom.js";
import { linked, titleLink } from "../links.js";
import { banner, card, empty } from "../parts.js";
import { table } from "../table.js";

/** @typedef {{ address: string, description: string, offer?: PublicPort }} PortRow */

/** @type {import("../table.js").Column<PortRow>[]} */
const COLUMNS = [
  {
    title: "Address",
    class: "wrap",
    cell: ({ address, description }) => [
      h("strong", {}, address),
      " ",
      h("span.muted", {}, linked(description, { kind: "Service" })),
    ],
  },
  { title: "Port", cell: ({ offer }) => offer && (offer.port ?? "all") },
  { title: "Offered as", cell: ({ offer }) => offer?.kind },
  { title: "Asked for by", class: "names", cell: ({ offer }) => offer && titleLink(offer.object) },
  { title: "Clients", class: "wrap", cell: ({ offer }) => offer && linked(clients(offer)) },
];

/** @param {PublicPort} offer */
function clients({ sourceRanges, note }) {
  const ranges = sourceRanges && (sourceRanges.join(", ") || "none");
  return [ranges, note].filter(Boolean).join("; ") || "all";
}

/** @param {PublicPorts} offered @param {Notice[]} gaps They are shown above, and say more than `unread`. */
export function publicPorts({ addresses, unread }, gaps) {
  const rows = addresses.flatMap(({ ports, ...place }) =>
    ports.length ? ports.map((offer) => ({ ...place, offer })) : place,
  );
  const why = gaps.length ? "not all objects could be read" : [...new Set(unread)].join("; ");
  return card(
    "Ports on public addresses",
    h("span.muted", {}, "A firewall may close some of them."),
    unread.length > 0 && banner("warn", `This list is incomplete: ${why}.`),
    rows.length > 0 && table("ports", COLUMNS, rows, ({ address }) => ({ "data-address": address })),
    rows.length + unread.length === 0 && empty("No public address is known."),
  );
}
