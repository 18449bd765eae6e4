/** Finds the newest rows of the audit log, which the API lists only from the oldest on, and words them. */

import { ask, query } from "../link/api.js";

/** @typedef {{time: string, kind: string, who: string, about: string, network: string, result: string}} Row */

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

/** What was done. The name of the user or thing to which it was done follows. */
const DID = /** @type {Record<string, string>} */ ({
  "session.begin": "signed in",
  "session.sso": "signed in through",
  "session.end": "signed out",
  "user.register": "made an account",
  "user.confirm": "confirmed an address",
  "user.reset": "asked for a new password",
  "user.password": "set a password",
  "user.email": "asked for another address",
  "user.create": "created the user",
  "user.change": "changed the user",
  "user.delete": "deleted the user",
  "user.link": "made a link or an invitation for",
  "tenant.create": "created the tenant",
  "tenant.change": "changed the tenant",
  "tenant.delete": "deleted the tenant",
  "policy.set": "saved the policy",
  "policy.delete": "deleted the policy",
  "group.set": "saved the group",
  "group.delete": "deleted the group",
  "provider.set": "saved the provider",
  "provider.delete": "deleted the provider",
  "root.replace": "replaced the root key by",
  "root.off": "switched off the root key",
  "root.recover": "used cluster.key to make the root key",
  "key.create": "made the access key",
  "key.change": "changed the access key",
  "key.revoke": "revoked the access key",
  "share.create": "shared",
  "share.change": "changed the link",
  "share.move": "changed a link by moving or deleting",
  "share.revoke": "stopped sharing",
  "bucket.change": "changed a setting of the drive",
  "bucket.encrypt": "encrypted the drive",
  "target.create": "added the target for notifications",
  "target.delete": "deleted the target for notifications",
  "backup.set": "added or changed the backup",
  "backup.check": "began a check of the backup",
  "backup.restore": "began a restore of",
  "backup.remove": "removed the backup",
  "factor.begin": "began to set up codes by",
  "factor.confirm": "switched on codes by",
  "factor.remove": "switched off codes by",
});
const WAYS = /** @type {Record<string, string>} */ ({ totp: "authenticator app", email: "mail", hook: "message" });

/** A row of the log as a sentence. @param {Row} row */
export function sentence({ kind, who, about, result }) {
  const name = who === "(nobody)" ? "Somebody unknown" : kind === "root.recover" ? "Somebody" : who;
  if (kind === "session.begin" && result === "InvalidCredentials") return `${name} gave a wrong password`;
  if (kind === "session.begin" && result === "SecondFactorRequired") {
    return `${name} gave the password; a code was asked for`;
  }
  if (kind === "session.sso" && result !== "ok") return `${name} could not sign in through ${about}: ${result}`;
  const what = kind === "root.off" ? "" : kind.startsWith("factor.") ? WAYS[about] ?? about : about;
  const did = `${name} ${DID[kind] ?? kind.replace(".", ": ")}${what && what !== who ? ` ${what}` : ""}`;
  return result === "ok" ? did : `${did}: refused, ${result}`;
}
