/** The peers tell a former recipient no more than a stranger, so the page finds out why they refuse. */

import { place } from "../../core/route.js";
import { Problem } from "../../link/api.js";
import { loadReceived, mayEdit, noLonger, onlyView, received, shareAt, unread } from "../drives/received.js";

/** @typedef {import("../drives/received.js").Received} Received */

/** @param {Problem} error @param {string} bucket Another's drive. @param {string} method
 * @param {Set<string>} editable The ids of the shares that the user could edit at some time. */
export async function explained(error, bucket, method, editable) {
  // Without its code, the message gets no link to the user's own storage.
  if (error.code === "QuotaExceeded") return new Problem("The owner's storage is full.", "", error.status);
  const before = received.value.filter((one) => one.bucket === bucket);
  await loadReceived();
  const now = (/** @type {Received} */ share) => received.value.find((one) => one.id === share.id);
  const gone = before.find((one) => !now(one));
  // A poll may have learned of the change while a dialog was open.
  const prefix = place.value.slice(1).join("/");
  const here = method !== "GET" && !mayEdit(bucket, prefix) && shareAt(bucket, prefix);
  const lowered = here && editable.has(here.id) ? here : before.find((one) => one.edit && !now(one)?.edit);
  const words = gone
    ? `${noLonger(gone)}.`
    : lowered
    ? onlyView(lowered)
    : error.code === "NoSuchBucket" && (unread.value || "This is no longer shared with you.");
  return words ? new Problem(words, error.code, error.status, error.more) : error;
}
