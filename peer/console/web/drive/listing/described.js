/** What the peers store about a file beside its bytes: `Details` of `peer/api/data/details.py`. */

import { ask, at, query } from "../../link/api.js";
import { isOlder } from "../../link/older.js";

/** @typedef {Record<string, string>} Pairs */
/** @typedef {{etag: string, version: string, modified: string, headers: Pairs, metadata: Pairs, tags: Pairs, checksums: Pairs, encrypted: boolean, needs_key?: boolean, retention: {mode: string, until: string} | null, legal_hold: boolean, withheld: string[]}} Described */

/** The requests under way: the preview of a file and its details ask at the same moment.
 * @type {Map<string, Promise<Described | null>>} */
const asking = new Map();

/** Resolves to null if the peer is of a version that does not tell. @param {string} bucket @param {string} key */
export function described(bucket, key) {
  const path = at(bucket, "details", "") + query({ key }); // in the path, browsers would resolve the keys . and ..
  const answer = asking.get(path) ?? ask(path).catch((error) => {
    if (isOlder(error)) return null;
    throw error;
  }).finally(() => asking.delete(path));
  asking.set(path, answer);
  return /** @type {Promise<Described | null>} */ (answer);
}
