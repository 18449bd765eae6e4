/** Which paths a search finds. Pure. */

import { folderAround, plain } from "../listing/names.js";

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
  const words = plain(text).split(/\s+/).filter(Boolean).map(testsOf);
  return (path) => {
    const low = plain(path);
    return words.every((one) => one.inPath(low)) && (!by_name || !words.length || words.some((one) => one.inName(low)));
  };
}
