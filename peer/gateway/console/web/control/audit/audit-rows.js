/** Finds the newest rows of the audit log, which the API lists only from the oldest on. */

import { ask, query } from "../../link/api.js";

/** @typedef {{time: string, kind: string, who: string, about: string, network: string, result: string, text: string}} Row */

const WANTED = 50;
const MINUTE_MS = 60_000;
const KEPT_MS = 400 * 86_400_000;
/** The log is read backwards, span by span. Each span is so many times as long as the one before. */
const GROWS = 12;

/** The last `wanted` rows of a span, oldest first. A span with more than one page is halved, and its newer half is read
 * first, so that a burst of rows costs few requests.
 * @param {string} who @param {number} wanted @param {number} since_ms @param {number} end_ms Where the span ends, for halving it. @param {string} [until] Where it ends exactly; without it, it has all newer rows. @returns {Promise<Row[]>} */
async function last(who, wanted, since_ms, end_ms, until) {
  const since = new Date(since_ms).toISOString();
  const middle_ms = Math.floor((since_ms + end_ms) / 2);
  /** @type {Row[]} */
  let found = [];
  let after = "";
  do {
    const told = await ask(`/v1/audit${query({ since, until, user: who, after, limit: 1000 })}`);
    found = [...found, ...told.events].slice(-wanted);
    after = told.next ?? "";
  } while (after && middle_ms === since_ms); // one millisecond cannot be halved
  if (!after) return found;
  const newer = await last(who, wanted, middle_ms, end_ms, until);
  if (newer.length === wanted) return newer;
  return [...await last(who, wanted - newer.length, since_ms, middle_ms, new Date(middle_ms).toISOString()), ...newer];
}

/** The newest 50 rows before `until`, the newest first. `more`: there may be older ones.
 * @param {string} who Only what this user did, or what was done to the user; "" for all. @param {string} [until] @returns {Promise<{rows: Row[], more: boolean}>} */
export async function newest(who, until) {
  /** @type {Row[]} */
  const rows = [];
  let end_ms = until ? Date.parse(until) : Date.now();
  const oldest_ms = end_ms - KEPT_MS;
  for (let span_ms = 10 * MINUTE_MS; rows.length < WANTED && end_ms > oldest_ms; span_ms *= GROWS) {
    const since_ms = Math.max(oldest_ms, end_ms - span_ms);
    rows.push(...(await last(who, WANTED - rows.length, since_ms, end_ms, until)).reverse());
    [end_ms, until] = [since_ms, new Date(since_ms).toISOString()];
  }
  return { rows, more: rows.length === WANTED };
}
