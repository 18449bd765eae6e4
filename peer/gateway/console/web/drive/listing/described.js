/** What the peers store about a file beside its bytes: `Details` of `peer/gateway/api/data/details.py`. */

import { ask, at, query } from "../../link/api.js";

/** @typedef {Record<string, string>} Pairs */
/** @typedef {{key: string, size: number, etag: string, version: string, modified: string, headers: Pairs, metadata: Pairs, tags: Pairs, checksums: Pairs, encrypted: boolean, needs_key?: boolean, retention: {mode: string, until: string} | null, legal_hold: boolean, withheld: string[]}} Described */

/** The requests under way: the preview of a file and its details ask at the same moment.
 * @type {Map<string, Promise<Described>>} */
const asking = new Map();

/** @param {string} bucket @param {string} key */
export function described(bucket, key) {
  const path = at(bucket, "details", "") + query({ key }); // in the path, browsers would resolve the keys . and ..
  const answer = asking.get(path) ?? ask(path).finally(() => asking.delete(path));
  asking.set(path, answer);
  return /** @type {Promise<Described>} */ (answer);
}
