/** What a change of a setting will do, in words, as a request and as a command; and the words that plans share. Pure. */

import { quoted } from "../core/shell.js";

/** `json`: the new setting; null removes it. `grave`: it cannot be undone, so the user has to agree.
 * `settings`: for a change of several, their new values by name, in the order of saving. They replace `json`.
 * @typedef {{says: string[], json: object | null, command: string, grave?: boolean, settings?: Record<string, object | null>}} Change */
/** A change, or why there is none. @typedef {Change | {wrong: string}} Plan */

export const NOTHING = { wrong: "Nothing changes yet." };

/** Whether two values of JSON are equal, whatever the order of their fields. @param {any} a @param {any} b @returns {boolean} */
export function same(a, b) {
  if (!a || !b || typeof a !== "object" || typeof b !== "object") return a === b;
  const names = (/** @type {any} */ of) => Object.keys(of).filter((name) => of[name] !== undefined);
  return names(a).length === names(b).length && names(a).every((name) => same(a[name], b[name]));
}

/** `atoll bucket WORDS...`. @param {...string} words */
export const atoll = (...words) => `atoll bucket ${words.map(quoted).join(" ")}`;

/** The command that gives `json` to `atoll bucket WORDS...`, or removes the setting if it is null.
 * @param {object | null} json @param {...string} words */
export const setting = (json, ...words) =>
  json ? `printf %s ${quoted(JSON.stringify(json))} | ${atoll(...words)} --set -` : `${atoll(...words)} --remove`;

/** The lines of a text that are not empty. If it is `before`, joined, that stays exactly as it is.
 * @param {string} text @param {string[]} [before] */
export const linesOf = (text, before = []) =>
  text === before.join("\n") ? before : text.split("\n").filter((line) => line.trim());

/** A whole number from 0 on; undefined for no text, NaN for any other. @param {string} text */
export const numberIn = (text) => (text.trim() ? (/^\s*\d{1,15}\s*$/.test(text) ? Number(text) : NaN) : undefined);

/** Puts `rule` in the place of `old`: without `old` it is added, without `rule` that is removed. The other rules stay
 * as they are, in their order.
 * @template R @param {R[]} rules @param {R | null} old @param {R | null} rule @returns {R[] | {wrong: string}} */
export function replaced(rules, old, rule) {
  if (!old) return rule ? [...rules, rule] : NOTHING;
  const at = rules.findIndex((one) => same(one, old));
  if (at < 0) return { wrong: "Another client has changed or removed this rule. Cancel to see the rules as they are." };
  return same(old, rule) ? NOTHING : rules.toSpliced(at, 1, ...(rule ? [rule] : []));
}

/** A sentence about the rules that a change leaves alone; none if there are none. @param {number} count @param {string} noun */
export const othersStay = (count, noun = "rule") =>
  count < 1
    ? []
    : [count === 1 ? `The other ${noun} stays as it is.` : `The ${count} other ${noun}s stay as they are.`];
