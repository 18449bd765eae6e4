/** Reads the text of a policy for display. Only the peers judge it. Pure. */

import { listed } from "../core/format.js";

/** The actions that a policy allows and denies, in short. @param {string} text */
export function summary(text) {
  let statements;
  try {
    statements = [JSON.parse(text.trim()).Statement].flat();
  } catch {
    return "";
  }
  const of = (/** @type {string} */ effect, /** @type {string} */ verb) => {
    const actions = statements.filter((one) => one?.Effect === effect).flatMap((one) =>
      one.Action ?? `all but ${[one.NotAction].flat().join(", ")}`
    );
    const names = [...new Set(actions)].map((one) => one.replaceAll("s3:", "").replace(/^\*$/, "every action"));
    const shown = names.length > 4 ? [...names.slice(0, 3), `${names.length - 3} more`] : names;
    return names.length ? `${verb} ${listed(shown)}.` : [];
  };
  return [of("Allow", "Allows"), of("Deny", "Denies")].flat().join(" ");
}

/** The line of a text that a message names, without its indentation; `share` of the lines lie above it.
 * @param {string} text @param {string} message */
export function lineAt(text, message) {
  const [lines, index] = [text.split("\n"), Number(message.match(/\bline (\d+)/i)?.[1]) - 1];
  const line = lines[index];
  if (line === undefined) return null;
  const to = lines.slice(0, index + 1).join("\n").length;
  return { from: to - line.trimStart().length, to, share: index / lines.length };
}
