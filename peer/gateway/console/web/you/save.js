/** A button that saves a text as a file: for what is shown only once. */

import { h } from "../core/dom.js";
import { icon } from "../core/icons.js";

/** @param {string} name @param {string} text */
export function saveButton(name, text) {
  const save = () => {
    const url = URL.createObjectURL(new Blob([text], { type: "text/plain" }));
    h("a", { href: url, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(url), 10_000);
  };
  return h("button", { type: "button", autofocus: true, onclick: save }, icon("download"), "Save as a file");
}
