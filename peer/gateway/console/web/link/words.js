/** Rewrites the API's error messages for people who only want their files. Only the control room speaks of peers. */

import { localTimes } from "../core/format.js";
import { NO_MAJORITY } from "./uncoded.js";

const names = new Intl.ListFormat("en", { type: "conjunction" });
const UNAVAILABLE = "The storage is not available at the moment.";
/** What the drive says for errors whose messages are written for operators, by code. @type {Record<string, string>} */
const PLAIN = {
  ServiceUnavailable: UNAVAILABLE,
  Refused: UNAVAILABLE,
  DiskReadOnly: UNAVAILABLE,
  SlowDown: "The server is busy. Try again in a moment.",
  OutcomeUnknown: "The change may or may not have been saved. Check it before you try again.",
  InsufficientStorage: "The server's disks are full. Tell an operator.",
  Corrupt: "The stored data cannot be read. If this lasts, tell an operator.",
  EncryptionKeyMissing: "The server lacks the master key for encrypted drives. Tell an operator.",
  InternalError: "The server had an internal error. If this lasts, tell an operator.",
};

export const inControlRoom = () => /^#\/?~control/.test(globalThis.location?.hash ?? "");

/** What to say if no request is answered. */
export const silence = () => (inControlRoom() ? "No peer answers." : "The server does not answer.");

/** Drops advice that needs a shell. The control room keeps it, unless it only shows what the page shows. @param {string} text */
const withoutCommands = (text) =>
  inControlRoom()
    ? text.replace(/; (see `atoll [^`]+`|`atoll [^`]+` shows \w+)$/, "")
    : text.replace(/ \(`atoll [^`]+`\)|, or (use|with) `atoll [^`]+`/g, "").replace(/; [^;]*`atoll [^;]*/g, "");

/** The message as a sentence, with quotes for backticks, and without details that only operators need.
 * @param {string} text @param {string} [code] The error's code. */
export function sentence(text, code = "") {
  const plain = NO_MAJORITY.test(text) ? UNAVAILABLE : PLAIN[code];
  if (plain && !inControlRoom()) return plain;
  if (NO_MAJORITY.test(text)) {
    const missing = [...new Set([...text.matchAll(/(?:\(|; )([\w.-]+): /g)].map((found) => found[1] ?? ""))];
    return missing.length
      ? `Too few peers answer: ${names.format(missing)} cannot be reached.`
      : "Too few peers answer.";
  }
  const quoted = localTimes(withoutCommands(text)).replace(/(?<=^|[ (])`([^`]+)`(?!\w)/g, "“$1”");
  return (quoted.charAt(0).toUpperCase() + quoted.slice(1)).replace(/[^.!?]$/, "$&.");
}
