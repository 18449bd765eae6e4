/** Escapes the characters that change the direction of writing. With one of them, the name of a program can look as if
 * it ended with `.txt`. So every text of the page goes through `visible`. */

/** The characters that change the direction. U+2066 and U+2069 are not among them: they isolate a piece of text, and
 * change nothing around it. */
const TURNS = /[\u061c\u200e\u200f\u202a-\u202e\u2067\u2068]/g;
const FROM_RIGHT = /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u;

/** A name for a sentence. If it has letters that are written from right to left, it is isolated, so that the text after
 * it keeps its order.
 * @param {string} name */
export const isolated = (name) => (FROM_RIGHT.test(name) ? `\u2066${name}\u2069` : name);

/** The text with the characters of TURNS as escapes, as the command line writes them. Names in quotation marks are
 * `isolated`.
 * @param {string} text */
export function visible(text) {
  const plain = text.replace(TURNS, (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`);
  return FROM_RIGHT.test(plain) ? plain.replace(/“([^“”]+)”/g, (_, name) => `“${isolated(name)}”`) : plain;
}

/** The text without any character that changes or isolates the direction, for input fields: escapes in a field would
 * change the name.
 * @param {string} text */
export const withoutTurns = (text) => text.replace(TURNS, "").replace(/[\u2066\u2069]/g, "");

/** A path for people: its names with slashes between them. @param {string[]} names */
export const joined = (names) => names.map(isolated).join(" / ");
