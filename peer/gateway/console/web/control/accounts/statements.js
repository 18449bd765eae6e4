/** Reads the text of a policy for display. Only the peers judge it. Pure. */

import { counted, listed } from "../../core/format.js";
import { POLICY_LINE } from "../../link/uncoded.js";

const SHOWN = 3;

/** What a policy allows and denies, in short. @param {string} text */
export function summary(text) {
  let statements;
  try {
    statements = [JSON.parse(text.trim()).Statement].flat();
  } catch {
    return "";
  }
  const told = statements.slice(0, SHOWN).map((one) =>
    `${one.Effect === "Deny" ? "Denies" : "Allows"} ${names(one, "Action", "every action")} on ${
      names(one, "Resource", "everything")
    }${one.Condition ? ", under a condition" : ""}.`
  );
  const more = statements.length - SHOWN;
  return [...told, ...(more > 0 ? [`And ${counted(more, "more statement")}.`] : [])].join(" ");
}

/** @param {any} statement @param {string} field @param {string} all What `*` stands for. */
function names(statement, field, all) {
  const found = [statement[field] ?? statement[`Not${field}`]].flat().map((one) =>
    String(one).replace(/^(arn:aws:s3:::|s3:)/, "").replace(/^\*$/, all)
  );
  const shown = found.length > SHOWN + 1 ? [...found.slice(0, SHOWN), `${found.length - SHOWN} more`] : found;
  return `${field in statement ? "" : "all but "}${listed(shown)}`;
}

/** The line of a text that a message names, without its indentation; `share` of the lines lie above it.
 * @param {string} text @param {string} message */
export function lineAt(text, message) {
  const [lines, index] = [text.split("\n"), Number(message.match(POLICY_LINE)?.[1]) - 1];
  const line = lines[index];
  if (line === undefined) return null;
  const to = lines.slice(0, index + 1).join("\n").length;
  return { from: to - line.trimStart().length, to, share: index / lines.length };
}
