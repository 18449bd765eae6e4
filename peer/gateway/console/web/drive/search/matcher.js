/** Which paths a search finds. Pure. */

import { NOT_ASCII, plain, unaccented } from "../../core/plain.js";
import { entryOf, folderAround, folderOf } from "../listing/names.js";

/** @typedef {import("../listing/names.js").Entry} Entry */

/** The source of a pattern for a whole name, in which `*` stands for any text and `?` for one character. Only the last
 * star backtracks, so that many stars cannot freeze the page. @param {string} word */
function pattern(word) {
  const [first, ...parts] = word.replace(/[$()+.[\\\]^{|}]/g, "\\$&").replaceAll("?", "[^/]").split("*");
  const last = parts.length ? `[^/]*${parts.pop()}` : "";
  return `(?:^|/)${first}${parts.map((part, at) => `(?=([^/]*?${part}))(?:\\${at + 1})`).join("")}${last}`;
}

/** Tests for a word: whether it is anywhere in a path, and whether in its last name. @param {string} word */
function testsOf(word) {
  const fits = (/** @type {string} */ end) => (/[*?]/.test(word) ? new RegExp(pattern(word) + end, "u") : null);
  const [any, last] = [fits("(?:/|$)"), fits("/?$")];
  return {
    inPath: (/** @type {string} */ path) => path.includes(word) || Boolean(any?.test(path)),
    inName: (/** @type {string} */ path) => path.includes(word, folderAround(path).length) || Boolean(last?.test(path)),
  };
}

/** Whether a path has every word of the text. `by_name`: one of them must be in its last name.
 * @param {string} text @param {boolean} by_name @returns {(path: string) => boolean} */
export function matcher(text, by_name) {
  const matches = foldedMatcher(plain(text), by_name);
  const byLetter = text.includes("?") && foldedMatcher(unaccented(text), by_name); // `plain` makes two letters of ß
  return (path) => {
    if (!NOT_ASCII.test(path)) return matches(path.toLowerCase());
    return matches(plain(path)) || (byLetter && byLetter(unaccented(path)));
  };
}

/** @param {string} text @param {boolean} by_name @returns {(path: string) => boolean} */
function foldedMatcher(text, by_name) {
  const words = text.split(/\s+/).filter(Boolean).map(testsOf);
  return (path) =>
    words.every((one) => one.inPath(path)) && (!by_name || !words.length || words.some((one) => one.inName(path)));
}

/** The hits in one page of objects: files, and folders that no earlier page had. Every word must be in the path, and
 * one of them in the name itself.
 * @param {any[]} objects @param {string} root Its own path does not count. @param {string} text @param {Set<string>} known The folders of earlier pages; those of this page are added. @returns {Entry[]} */
export function hitsIn(objects, root, text, known) {
  /** @type {Entry[]} */
  const found = [];
  const matches = matcher(text, true);
  const fits = (/** @type {string} */ key) => key.length > root.length && matches(key.slice(root.length));
  for (const object of objects) {
    const parts = text.trim() ? object.key.split("/").slice(0, -1) : [];
    for (let depth = 1; depth <= parts.length; depth += 1) {
      const folder = `${parts.slice(0, depth).join("/")}/`;
      if (known.has(folder)) continue;
      known.add(folder);
      if (fits(folder)) found.push(folderOf(folder, folderAround(folder)));
    }
    if (!object.key.endsWith("/") && fits(object.key)) found.push(entryOf(object, folderAround(object.key)));
  }
  return found;
}
