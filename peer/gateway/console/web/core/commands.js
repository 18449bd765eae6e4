/** The commands of the palette (`ui/palette.js`). Each module offers its own: at its top level, or while its page is
 * shown. */

import { plain } from "./plain.js";

/** `words`: further words that find it. `key`: the shortcut that does the same. `told`: a note beside its name.
 * @typedef {{name: string, group: "Do" | "Go to" | "Find", icon?: import("./icons.js").IconName, key?: string, words?: string, told?: string, danger?: boolean, run: () => void}} Command */
/** Returns the commands for the typed text, which is "" at first. @typedef {(text: string) => Command[]} Source */

/** @type {Set<Source>} */
const sources = new Set();

/** Adds commands until the returned function is called. @param {Source} source */
export function addCommands(source) {
  sources.add(source);
  return () => void sources.delete(source);
}

/** How well a word matches: 3 if the text begins with it, 2 if a later word of the text does, 1 if it is elsewhere in the
 * text, 0 if not at all.
 * @param {string} word @param {string} text @returns {number} */
function fit(word, text) {
  const at = text.indexOf(word);
  if (at < 0) return 0;
  if (at === 0) return 3;
  return text.includes(` ${word}`) ? 2 : 1;
}

/** The commands that match all typed words, the best match first; of equal matches, those of the newest source.
 * Commands of the group "Find" follow, whether they match or not. Those with `danger` come last, so that the name
 * of a file and Enter never runs one.
 * @param {string} text @returns {Command[]} */
export function matching(text) {
  const words = plain(text).split(/\s+/).filter(Boolean);
  const all = [...sources].reverse().flatMap((source) => source(text.trim()));
  const rank = (/** @type {Command} */ one) => {
    const told = plain(`${one.name} ${one.words ?? ""}`);
    const fits = words.map((word) => fit(word, told));
    return fits.includes(0) ? 0 : 1 + fits.reduce((sum, one) => sum + one, 0);
  };
  return [
    ...all
      .filter((one) => one.group !== "Find")
      .map((one) => ({ one, rank: rank(one) }))
      .filter(({ rank }) => rank)
      .sort((a, b) => b.rank - a.rank)
      .map(({ one }) => one),
    ...all.filter((one) => one.group === "Find"),
  ].sort((a, b) => Number(a.danger ?? false) - Number(b.danger ?? false));
}
