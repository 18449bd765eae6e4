/** The list of the shortcuts that work on the page that is shown. */

import { h } from "../core/dom.js";
import { keyName, shortcuts } from "../core/keys.js";
import { dialog } from "./dialog.js";

/** Opens the list. */
export function help() {
  /** @type {Map<string, string[]>} */
  const keys = new Map();
  for (const one of shortcuts()) keys.set(one.does, [...(keys.get(one.does) ?? []), keyName(one.key)]);
  const row = (/** @type {[string, string[]]} */ [does, names]) =>
    h("li", {}, h("span", {}, does), ...names.map((name) => h("kbd", {}, name)));
  void dialog("Keys", [h("ul", { class: "keys" }, ...[...keys].map(row))], () => true, { does: "Done", told: true });
}
