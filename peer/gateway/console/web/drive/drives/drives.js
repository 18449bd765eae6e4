/** The drives of the signed-in user. A drive is a bucket with a title for people: bucket names are unique in the whole
 * cluster, so they cannot be chosen freely. */

import { signal } from "../../core/signal.js";

/** `versions`: it keeps what is deleted or replaced. `suspended`: it did so earlier, and still has those versions.
 * `folders`: a policy lets the user list only these. `title` is `given`, with the bucket's name if another has it, too.
 * @typedef {{name: string, title: string, given: string, versions: boolean, suspended: boolean, folders?: string[]} & Partial<import("../../buckets/public.js").Facts>} Drive */

/** How long a drive that the page makes keeps old versions. Other drives have their own rules (`retention.js`). */
export const KEPT_DAYS = 30;

/** @type {import("../../core/signal.js").Signal<Drive[] | null>} */
export const drives = signal(null);

/** @param {any} bucket @returns {Drive} */
export const driveOf = (bucket) => ({
  ...bucket,
  title: bucket.title || bucket.name,
  given: bucket.title || bucket.name,
  versions: bucket.versioning === "enabled",
  suspended: bucket.versioning === "suspended",
});

/** The prefixes to list for all that the user may see below `prefix`. @param {string} bucket @param {string} prefix @returns {string[]} */
export function within(bucket, prefix) {
  const below = driveNamed(bucket)?.folders?.filter((/** @type {string} */ one) => one.startsWith(prefix));
  return below?.length ? below : [prefix];
}

/** The drive of a bucket, if the page knows it. @param {string} bucket */
export const driveNamed = (bucket) => drives.value?.find((one) => one.name === bucket);
