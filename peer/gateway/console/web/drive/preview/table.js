/** Shows the rows of a CSV file as a table. Further rows are added while the user scrolls. */

import { h } from "../../core/dom.js";
import { count, counted } from "../../core/format.js";
import { COLUMNS_MOST } from "./csv.js";

/** @typedef {import("./csv.js").Sheet} Sheet */

const CELLS_MOST = 60_000;
const CELLS_AT_ONCE = 2_000;
const CELL_CHARS = 2_000;

/** How many rows and columns of a sheet are shown. @param {Sheet} sheet */
function extent({ rows, width }) {
  const columns = Math.min(width, COLUMNS_MOST);
  return { columns, rows: Math.min(rows.length, Math.floor(CELLS_MOST / (columns + 1))) };
}

/** How much of the file the table shows, in words. @param {Sheet} sheet @param {boolean} cut */
export function extentOf(sheet, cut) {
  const { rows, columns } = extent(sheet);
  const down = rows < sheet.rows.length && !cut
    ? `The first ${count(rows)} of ${counted(sheet.rows.length, "row")}`
    : `${cut ? "The first " : ""}${counted(rows, "row")}`;
  const across = columns < sheet.width ? `the first ${count(columns)} of ` : "";
  return `${down}, ${across}${counted(sheet.width, "column")}`;
}

/** @param {Sheet} sheet @param {boolean} cut Whether the file has more than the sheet. */
export function table(sheet, cut) {
  const { rows, columns } = extent(sheet);
  const cells = (/** @type {string} */ tag, /** @type {string[]} */ row) =>
    Array.from({ length: columns }, (_, at) => {
      const text = row[at] ?? "";
      const shown = text.length > CELL_CHARS ? `${text.slice(0, CELL_CHARS)}…` : text;
      return h(
        text ? tag : "td",
        { class: sheet.numeric[at] ? "number" : null },
        h("div", { dir: "auto" }, new Text(shown)),
      );
    });
  const body = h("tbody");
  const whole = !cut && rows === sheet.rows.length && columns === sheet.width;
  const end = h("p", { class: "soft ending" }, whole ? "" : "Download the file to see the rest.");
  const box = h(
    "div",
    { class: "csv" },
    sheet.notes.length ? h("p", { class: "preamble" }, sheet.notes.join("\n")) : "",
    h("table", {}, sheet.head ? h("thead", {}, h("tr", {}, h("td"), cells("th", sheet.head))) : "", body),
    end,
  );
  const near = new IntersectionObserver((seen) => seen.some((one) => one.isIntersecting) && add(), {
    root: box,
    rootMargin: "800px",
  });
  const add = () => {
    const from = body.childElementCount;
    const next = sheet.rows.slice(from, Math.min(rows, from + Math.ceil(CELLS_AT_ONCE / (columns + 1))));
    body.append(...next.map((row, at) => h("tr", {}, h("th", { scope: "row" }, from + at + 1), cells("td", row))));
    near.disconnect();
    if (body.childElementCount < rows) near.observe(end);
  };
  add();
  return box;
}
