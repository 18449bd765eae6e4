/** The drives of the signed-in user. A drive is a bucket with a title for people: bucket names are unique in the whole
 * cluster, so they cannot be chosen freely. */

import { random } from "../../core/random.js";
import { signal } from "../../core/signal.js";
import { ask, at, Problem } from "../../link/api.js";
import { setSetting } from "../../link/settings.js";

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

/** Makes the first drive. Its bucket name is derived from the tenant's name, so that several pages that open at once make
 * only one.
 * @param {string} tenant */
export async function makeFirst(tenant) {
  const title = "My files";
  try {
    return await make(title, mixed(tenant));
  } catch (error) {
    if (error instanceof Problem && error.status === 409) return make(title); // another tenant has that name, or it is being deleted
    throw error;
  }
}

/** A hash of a text, in eight hex digits (FNV-1a). @param {string} text */
export function mixed(text) {
  const hash = new TextEncoder().encode(text).reduce(
    (so_far, byte) => Math.imul(so_far ^ byte, 0x01000193),
    0x811c9dc5,
  );
  return (hash >>> 0).toString(16).padStart(8, "0");
}

/** Makes a drive that keeps deleted and replaced files for KEPT_DAYS. If that cannot be set up, removes the drive again.
 * @param {string} title @param {string} [end] The end of its bucket name. @returns {Promise<Drive>} */
export async function make(title, end = random(4)) {
  const plain = title
    .normalize("NFKD")
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, "-")
    .replace(/^-+|-+$/g, "")
    .slice(0, 40);
  const name = `${plain || "drive"}-${end}`;
  await ask(at(name), { method: "PUT", json: { title } });
  const rules = [
    {
      id: "old-versions",
      enabled: true,
      expire_old: { days: KEPT_DAYS },
      expire_markers: true,
      abort_uploads: { days: KEPT_DAYS },
    },
  ];
  try {
    const bucket = await setSetting(name, "versioning", { versioning: "enabled" });
    await setSetting(name, "lifecycle", { rules });
    return driveOf({ ...bucket, title });
  } catch (error) {
    await ask(at(name), { method: "DELETE" }).catch(() => {});
    throw error;
  }
}

/** The prefixes to list for all that the user may see below `prefix`. @param {string} bucket @param {string} prefix @returns {string[]} */
export function within(bucket, prefix) {
  const below = driveNamed(bucket)?.folders?.filter((/** @type {string} */ one) => one.startsWith(prefix));
  return below?.length ? below : [prefix];
}

/** The drive of a bucket, if the page knows it. @param {string} bucket */
export const driveNamed = (bucket) => drives.value?.find((one) => one.name === bucket);
