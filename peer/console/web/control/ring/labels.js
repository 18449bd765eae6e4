/** Short labels for peers, where their names have no room. Pure. */

/** @type {((name: string) => string)[]} */
const WAYS = [
  (name) => /(?<!\d)\d{1,3}$/.exec(name)?.[0] ?? "",
  (name) => /(?<![a-z\d])[a-z\d]{1,3}$/i.exec(name)?.[0] ?? "",
  (name) => [...name].slice(0, 3).join(""),
];

/** A part of each name that tells it from the others: its number, its last word, or its beginning. No labels if none of
 * these does. @param {string[]} names */
export const labelsOf = (names) =>
  WAYS.map((way) => names.map(way)).find((all) => all.every(Boolean) && new Set(all).size === all.length) ?? [];
