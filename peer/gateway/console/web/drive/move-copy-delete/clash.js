/** Asks what to do with names that exist already: once for all files, before anything is stored, moved or copied. */

import { h } from "../../core/dom.js";
import { count } from "../../core/format.js";
import { signal } from "../../core/signal.js";
import { dialog } from "../../ui/dialog.js";
import { freshDrive } from "../drives/fresh.js";

/** @typedef {"replace" | "both" | "skip"} Way */

/** Asks the user to choose one of several ways; undefined if the dialog was closed without an answer.
 * @template {string} W @param {string} title @param {import("../../core/dom.js").Child} more @param {Record<W, string>} ways What each is called, in their order. @param {NoInfer<W>} first The one that is proposed. @returns {Promise<W | undefined>} */
export function choose(title, more, ways, first) {
  const way = signal(/** @type {W} */ (first));
  const choice = (/** @type {W} */ value) =>
    h(
      "label",
      { class: "choice" },
      h("input", {
        type: "radio",
        name: "way",
        value,
        checked: value === first,
        onchange: () => (way.value = value),
      }),
      ways[value],
    );
  const all = /** @type {W[]} */ (Object.keys(ways));
  return dialog(title, [more, ...all.map(choice)], () => way.value, { does: "Continue" });
}

/** Asks whether to replace existing files, keep both, or skip them; undefined if the dialog was closed.
 * @param {string[]} there The names that exist. @param {number} total How many names there are in all. @param {string} bucket Where they exist.
 * @param {{more?: import("../../core/dom.js").Child, first?: Way, where?: string, folders?: boolean}} [how] `folders`: whether some of the names are those of folders. @returns {Promise<Way | undefined>} */
export async function clash(
  there,
  total,
  bucket,
  { more = "", first = "replace", where = "here", folders = false } = {},
) {
  const drive = await freshDrive(bucket);
  const old = drive.versions ? "stay as versions" : drive.suspended ? "may be gone" : "are gone";
  const title = there.length === 1
    ? `“${there[0]}” exists ${where}`
    : `${count(there.length)} of ${count(total)} names exist ${where}`;
  const ways = {
    replace: folders
      ? `Merge; only files of the same name are replaced, and the old ones ${old}`
      : `Replace; the old ones ${old}`,
    both: "Keep both",
    skip: "Skip",
  };
  return choose(title, more, ways, first);
}

/** The refusal of a file that has the name of a folder, or the reverse. @param {string} path A folder's ends with a slash. */
export function kindError(path) {
  const [other, own] = path.endsWith("/") ? ["file", "folder"] : ["folder", "file"];
  return new Error(`A ${other} there is called “${path.replace(/\/$/, "")}” already. Give the ${own} another name.`);
}

/** Another name for a file whose name is taken: `a.txt` becomes `a (2026-12-24 14.05.09).txt`.
 * @param {string} path @param {Date} [now] */
export function beside(path, now = new Date()) {
  const dot = path.lastIndexOf(".");
  const cut = dot > path.lastIndexOf("/") + 1 ? dot : path.length;
  const two = (/** @type {number} */ value) => String(value).padStart(2, "0");
  const day = [now.getFullYear(), two(now.getMonth() + 1), two(now.getDate())].join("-");
  const time = [two(now.getHours()), two(now.getMinutes()), two(now.getSeconds())].join(".");
  return `${path.slice(0, cut)} (${day} ${time})${path.slice(cut)}`;
}
