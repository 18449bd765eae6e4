/** Says what becomes of a drive's deleted files, by its versioning and its lifecycle rules. */

import { counted } from "../../core/format.js";
import { setting } from "../../link/settings.js";

/** A lifecycle rule as the API shows it, as far as it concerns old versions.
 * @typedef {{enabled: boolean, filter?: object, expire_old?: {days: number, keep?: number}}} Rule */

/** How long old versions stay under these rules, in words that follow "stays". The rule that expires first counts. It
 * gives only a lower bound if it has a filter, or spares the newest versions.
 * @param {Rule[]} rules */
export function howLong(rules) {
  const expiring = rules.flatMap(({ enabled, filter, expire_old: old }) =>
    enabled && old ? [{ days: old.days, all: !filter && !old.keep }] : []
  );
  if (!expiring.length) return "until it is deleted forever";
  const days = Math.min(...expiring.map((one) => one.days));
  const exact = expiring.some((one) => one.days === days && one.all);
  return `for ${exact ? "" : "at least "}${counted(days, "day")}`;
}

/** Asks how long deleted files stay in a drive that keeps versions. Resolves to words that follow "stays"; they name no
 * time if the rules cannot be read.
 * @param {string} bucket @returns {Promise<string>} */
export const stays = (bucket) =>
  setting(bucket, "lifecycle").then((found) => howLong(found?.rules ?? []), () => "as an old version");
