/** Reads the user's drives, together with what others share. */

import { ask, user } from "../../link/api.js";
import { driveOf, drives } from "./drives.js";
import { loadReceived } from "./received.js";

/** Whether it still has the title that a restore gave it. It is listed last, because the page opens the first drive.
 * @param {import("./drives.js").Drive} drive */
const isRestored = ({ given }) => /^Restored \d\d? [A-Z][a-z]{2}$/.test(given);

/** Loads the drives, sorted by title. A user without one gets a first drive, unless it is an operator, is under a
 * policy, or this is only a look for changes. */
export async function loadDrives(looks = false) {
  /** @type {import("./drives.js").Drive[]} */
  const found = [];
  const shares = loadReceived(); // an address may name a drive of someone else
  let after = "";
  do {
    const page = await ask(`/v1/buckets?limit=1000${after ? `&after=${encodeURIComponent(after)}` : ""}`).catch((
      error,
    ) => error.status === 403 ? { buckets: [] } : Promise.reject(error));
    found.push(...page.buckets.map(driveOf));
    after = page.next ?? "";
  } while (after);
  if (!looks && !found.length && user.value && !user.value.operator && !user.value.limited) {
    const { makeFirst } = await import("./make.js");
    found.push(await makeFirst());
  }
  await shares;
  for (const same of Map.groupBy(found, (one) => one.given).values()) {
    if (same.length === 1) continue;
    for (const one of same) one.title = `${one.given} (${one.name})`;
  }
  found.sort((a, b) => Number(isRestored(a)) - Number(isRestored(b)) || a.title.localeCompare(b.title));
  if (JSON.stringify(found) !== JSON.stringify(drives.value)) drives.value = found;
}
