/** Rewrites the API's error messages for people who only want their files. */

import { NO_MAJORITY } from "./uncoded.js";

const names = new Intl.ListFormat("en", { type: "conjunction" });

/** The message as a sentence, with quotes for backticks, and without details that only operators need. @param {string} text */
export function sentence(text) {
  if (NO_MAJORITY.test(text)) {
    const missing = [...new Set([...text.matchAll(/(?:\(|; )([\w.-]+): /g)].map((found) => found[1] ?? ""))];
    return missing.length
      ? `Too few peers answer: ${names.format(missing)} cannot be reached.`
      : "Too few peers answer.";
  }
  const quoted = text.replace(/(?<=^|[ (])`([^`]+)`(?!\w)/g, "“$1”");
  return (quoted.charAt(0).toUpperCase() + quoted.slice(1)).replace(/[^.!?]$/, "$&.");
}
