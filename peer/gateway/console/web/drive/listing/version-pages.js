/** Lists the versions of a bucket. */

import { within } from "../drives/drives.js";
import { ask, at, Problem, query } from "../../link/api.js";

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

/** A drive that is gone, or that the user may not read, has no versions to show. @type {import("../versions/earlier.js").List} */
export async function versionsFrom({ bucket, key, version }, limit) {
  const from = version ? { after: key, after_version: version } : {};
  try {
    return (await ask(at(bucket, "versions") + query({ prefix: key, limit, ...from }))).versions;
  } catch (error) {
    if (error instanceof Problem && [403, 404].includes(error.status)) return [];
    throw error;
  }
}
