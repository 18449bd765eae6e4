/** Lists the versions of a bucket. */

import { within } from "../drives/drives.js";
import { ask, at, query } from "../../link/api.js";

const PAGE = 1_000;

/** The versions that the user may list below a prefix, in pages: by key, the newest first.
 * @param {string} bucket @param {string} below @param {AbortSignal} ended
 * @returns {AsyncGenerator<{versions: any[], last: boolean}>} */
export async function* versionPages(bucket, below, ended) {
  const prefixes = within(bucket, below);
  for (const prefix of prefixes) {
    for (let from = {}, last = false; !last;) {
      const page = await ask(at(bucket, "versions") + query({ prefix, ...from, limit: PAGE }), { signal: ended });
      [from, last] = [{ after: page.next, after_version: page.next_version ?? "" }, !page.next];
      yield { versions: page.versions, last: last && prefix === prefixes.at(-1) };
    }
  }
}
