/** The columns of a list of files, and its order. */

import { h } from "../../core/dom.js";
import { icon } from "../../core/icons.js";
import { signal } from "../../core/signal.js";

/** @typedef {import("../listing/names.js").Order} Order */

const COLUMNS = /** @type {const} */ ([["name", "Name"], ["modified", "Changed"], ["size", "Size"]]);
/** The order of every list, until the page is loaded again. */
export const order = signal(/** @type {Order} */ ({ by: "name", down: false }));

/** Sorts by a column: names from A on, times and sizes from the newest and largest on. The same column again reverses the
 * order.
 * @param {Order["by"]} by */
const sortBy = (by) => () => {
  order.value = { by, down: order.value.by === by ? !order.value.down : by !== "name" };
};

/** Menu items that sort, because phones show no columns. @returns {import("../../ui/menu.js").Item[]} */
export const sortItems = () =>
  COLUMNS.map(([by]) => ({
    name: `Sort by ${{ name: "name", modified: "time", size: "size" }[by]}`,
    icon: order.value.by === by ? "check" : undefined,
    run: sortBy(by),
  }));

/** The heads of the columns. A click on one sorts the list. */
export const heads = () =>
  h(
    "div",
    { class: "heads" },
    ...COLUMNS.map(([by, name]) => {
      const way = () => (order.value.by === by ? (order.value.down ? "down" : "up") : "");
      const told = () => `${name}${way() ? `, sorted ${way() === "up" ? "upwards" : "downwards"}` : ""}`;
      return h(
        "button",
        { class: `bare ${by}`, "aria-label": told, "data-way": way, onclick: sortBy(by) },
        name,
        icon("back"),
      );
    }),
  );
