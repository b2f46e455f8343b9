// What the cluster offers on each public address, as `litek8s doctor` lists it.

import { h } from "../dom.js";
import { banner, card, empty, table } from "../parts.js";

const COLUMNS = ["Address", "Port", "Offered as", "Asked for by", "Clients"];
const MAX_ROWS = 300;

/** @param {PublicPorts} offered */
export function publicPorts({ addresses, unread }) {
  const rows = addresses.flatMap((address) => (address.ports.length ? address.ports : [null]).map((port, index) => ({ address, port, index })));
  const row = (/** @type {typeof rows[0]} */ { address: { address, description }, port, index }) =>
    h(
      "tr",
      { "data-address": address },
      h("td", {}, index === 0 && [h("strong", {}, address), " ", h("span.muted", {}, description)]),
      (port ? cells(port) : ["", "", "", ""]).map((cell) => h("td", {}, cell)),
    );
  return card(
    "Ports on public addresses",
    h("span.muted", {}, "A firewall may close some of them."),
    unread.map((why) => banner("warn", `This list is incomplete: ${why}`)),
    rows.length > 0 && table(COLUMNS, rows.slice(0, MAX_ROWS).map(row)),
    rows.length > MAX_ROWS && empty(`${rows.length - MAX_ROWS} more rows are not shown.`),
    rows.length + unread.length === 0 && empty("No public address is known."),
  );
}

/** @param {PublicPort} offer */
function cells({ port = "all", kind, object, sourceRanges, note }) {
  const ranges = sourceRanges && (sourceRanges.join(", ") || "none");
  return [port, kind, object, [ranges, note].filter(Boolean).join("; ") || "all"];
}
