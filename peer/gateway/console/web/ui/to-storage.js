/** The link to Storage that every warning about a quota has. */

import { h } from "../core/dom.js";
import { to } from "../core/route.js";

/** Also closes the dialog in which it stands. */
export function toStorage() {
  const link = h("a", { class: "to-storage", href: to("~storage") }, "Free up space");
  link.addEventListener("click", () => link.closest("dialog")?.close());
  return link;
}

/** Whether a quota has refused a request. @param {unknown} error */
export const isFull = (error) => error instanceof Error && "code" in error && error.code === "QuotaExceeded";
