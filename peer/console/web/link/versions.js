/** Lists the versions of a bucket. */

import { ask, at, query } from "./api.js";

const PAGE = 1_000;

/** The versions below a prefix, in pages: by key, the newest first.
 * @param {string} bucket @param {string} prefix @param {AbortSignal} ended
 * @returns {AsyncGenerator<{versions: any[], last: boolean}>} */
export async function* versionPages(bucket, prefix, ended) {
  for (let from = {}, last = false; !last;) {
    const page = await ask(at(bucket, "versions") + query({ prefix, ...from, limit: PAGE }), { signal: ended });
    [from, last] = [{ after: page.next, after_version: page.next_version ?? "" }, !page.next];
    yield { versions: page.versions, last };
  }
}
