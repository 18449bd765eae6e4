/** Where the space went: the table that explains what `df` shows. The peers compute it. */

import { h } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { size } from "../../core/format.js";
import { states } from "../../link/events.js";
import { withCommands } from "../health/standing.js";

/** @typedef {{code: string, title: string, bytes: number, hint: string}} Row */

/** @param {{value: Row}} one */
const row = (one) =>
  h(
    "tr",
    {},
    h("th", { scope: "row" }, () => one.value.title),
    h("td", { class: "number" }, () => `${one.value.bytes < 0 ? "−" : ""}${size(Math.abs(one.value.bytes))}`),
    h("td", { class: "soft" }, withCommands(() => one.value.hint)),
  );

/** Hidden while the peer sends no table. */
export function space() {
  const table = () => states.value.cluster?.space;
  /** @returns {Row[]} */
  const rows = () => {
    const { rows = [], total_bytes: bytes } = table() ?? {};
    return rows.length ? [...rows, { code: "total", title: "Total", bytes, hint: "Size in df." }] : [];
  };
  return h(
    "section",
    { class: "space", hidden: () => !table() },
    h("header", {}, h("h2", {}, "Where the space went"), h("span", { class: "soft" }, "for all tenants and disks")),
    h("p", { class: "caveat", hidden: () => !table()?.caveat }, withCommands(() => table()?.caveat ?? "")),
    h("table", { "aria-label": "Where the space went" }, each(h("tbody", {}), rows, (one) => one.code, row)),
  );
}
