/** The link to Storage that every warning about a quota has. */

import { h } from "../core/dom.js";
import { to } from "../core/route.js";

/** Also closes the dialog in which it stands. */
export function toStorage() {
  const link = h("a", { class: "to-storage", href: to("~storage") }, "Free up space");
  link.addEventListener("click", () => link.closest("dialog")?.close());
  return link;
}

/** Whether a message tells of a quota that is used up. Uploads and batches pass errors on without their codes.
 * @param {string} text */
export const isFull = (text) => text.includes("or ask an operator for more");
