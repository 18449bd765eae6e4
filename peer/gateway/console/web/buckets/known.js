/** Reads what the page shows of buckets: their entries, what they hold, and the settings of one. */

import { ask, at, query, user } from "../link/api.js";
import { setting } from "../link/settings.js";

/** A bucket as the API describes it. `held` is missing while it cannot be counted.
 * @typedef {import("./public.js").Facts & {name: string, title?: string, tenant?: string, created?: string, versioning: string, limits: {bytes: number, objects: number}, acl?: string, ownership?: string, website?: string, compressed?: boolean, held?: {bytes: number, objects: number, saved_bytes?: number}}} Bucket */
/** `own`: it belongs to the user's tenant, which alone reads and changes its settings. `set`: those that its entry does
 * not tell, null if one is not set. `unread`: why some of them could not be read.
 * @typedef {{bucket: Bucket, own: boolean, set: Record<string, any>, unread: Record<string, string>}} Known */

const ROUTED = ["policy", "public-access-block", "cors", "lifecycle", "notifications", "tagging", "sse-c"];
const PAGE = 1000;
export const NOT_KNOWN = "Not known now.";

/** A page of the buckets of the user's tenant, or of all tenants, and the tenant's totals.
 * @param {boolean} all @param {string} after @returns {Promise<{buckets: Bucket[], next: string, tenant?: import("../drive/drives/usage.js").Line}>} */
export async function readBuckets(all, after) {
  const asked = query({ all: all ? "true" : "", after, limit: PAGE });
  const [listed, usage] = await Promise.all([
    ask(`/v1/buckets${asked}`),
    ask(`/v1/usage${asked}`).catch(() => null),
  ]);
  /** @type {Map<string, any>} */
  const lines = new Map(usage?.buckets.map((/** @type {any} */ one) => [one.name, one]));
  return {
    buckets: listed.buckets.map((/** @type {Bucket} */ one) => ({ ...one, held: lines.get(one.name) })),
    next: listed.next ?? "",
    tenant: all ? undefined : usage?.tenants[0],
  };
}

/** @param {string} name @param {boolean} own */
async function heldBy(name, own) {
  // No other name lies between this text and the name.
  const after = `${name.slice(0, -1)}${String.fromCharCode(name.charCodeAt(name.length - 1) - 1)}~`;
  const told = await ask(`/v1/usage${query({ all: own ? "" : "true", after, limit: 1 })}`).catch(() => null);
  return told?.buckets.find((/** @type {Bucket} */ one) => one.name === name);
}

/** @param {string} name @returns {Promise<Known>} */
export async function readBucket(name) {
  const bucket = await ask(at(name));
  const own = bucket.tenant === undefined || bucket.tenant === user.value?.tenant;
  /** @type {Known} */
  const known = { bucket, own, set: {}, unread: {} };
  const read = (/** @type {string} */ called) =>
    setting(name, called).then(
      (found) => (known.set[called] = found),
      (error) => (known.unread[called] = error.message),
    );
  [bucket.held] = await Promise.all([heldBy(name, own), ...(own ? ROUTED.map(read) : [])]);
  return known;
}
