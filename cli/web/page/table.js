// A table that can be sorted by each of its columns. The order is in the address.

import { h } from "./dom.js";
import { byName } from "./format.js";
import { cut } from "./knowledge.js";
import { change, parameter } from "./route.js";

const MAX_ROWS = 300;

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: T) => Child} cell
 * @property {(row: T) => number | null | undefined} [number] What it is sorted by. Without this, it is the cell's text.
 * @property {string} [class]
 */

/** @param {Child} child @returns {string} */
function textOf(child) {
  if (Array.isArray(child)) return child.map(textOf).join("");
  if (!child || typeof child !== "object") return child === 0 ? "0" : String(child || "");
  return child.props.class?.startsWith("unknown") ? "" : textOf(child.children);
}

/** Rows without a value are last in both directions. @template T @param {T[]} rows @param {Column<T>} column @param {number} sign */
function sorted(rows, { cell, number }, sign) {
  const all = rows.map((row) => ({ row, value: (number ? number(row) : textOf(cell(row))) ?? "" }));
  all.sort(({ value: a }, { value: b }) => {
    if (a === "" || b === "") return Number(a === "") - Number(b === "");
    return sign * (number ? Number(a) - Number(b) : byName(String(a), String(b)));
  });
  return all.map(({ row }) => row);
}

/**
 * @template T
 * @param {string} id @param {Column<T>[]} columns @param {T[]} rows
 * @param {(row: T) => Record<string, any>} props Those of a row, with its `key`.
 */
export function table(id, columns, rows, props) {
  const name = `sort-${id}`;
  const isDescending = parameter(name).startsWith("-");
  const chosen = columns.find(({ title }) => title === parameter(name).slice(Number(isDescending)));
  const heading = (/** @type {Column<T>} */ column) => {
    const { title, number } = column;
    const onclick = () => change({ [name]: (column === chosen ? !isDescending : number) ? `-${title}` : title });
    const order = column === chosen && (isDescending ? "descending" : "ascending");
    const button = h("button", { type: "button", onclick }, title);
    return h("th", { key: title, scope: "col", class: column.class, "aria-sort": order }, button);
  };
  const row = (/** @type {T} */ one) =>
    h(
      "tr",
      props(one),
      columns.map(({ title, cell, class: kind }) =>
        h("td", { key: title, class: kind, "data-column": title }, cell(one)),
      ),
    );
  const shown = (chosen ? sorted(rows, chosen, isDescending ? -1 : 1) : rows).slice(0, MAX_ROWS);
  const parts = [h("thead", {}, h("tr", {}, columns.map(heading))), h("tbody", {}, shown.map(row))];
  return [
    h("div.scroll", { key: id }, h("table.rows", { "data-table": id }, parts)),
    cut(rows.length - shown.length, "Sort or filter the list to see others."),
  ];
}
