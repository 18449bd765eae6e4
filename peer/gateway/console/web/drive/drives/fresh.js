/** Keeps the drives up to date: other clients change their settings while the page is open. */

import { poll } from "../../core/attention.js";
import { ask, at, user } from "../../link/api.js";
import { driveNamed, driveOf, drives } from "./drives.js";
import { loadDrives } from "./load.js";
import { isForeign } from "./received.js";

const EVERY_MS = 60_000;

/** Takes over a bucket's entry that was just read. @param {any} bucket */
export function learnDrive(bucket) {
  const [now, known] = [driveOf(bucket), driveNamed(bucket.name)];
  const facts = (/** @type {any} */ one) =>
    JSON.stringify([one?.given, one?.versioning, one?.lock, one?.encrypted, one?.public, one?.granted]);
  if (drives.value && facts(now) !== facts(known)) loadDrives(true).catch(() => {});
  return now;
}

/** The drive as it is now, for a step that cannot be undone unless it keeps versions. If no peer can tell, it counts as
 * one that may keep none.
 * @param {string} name @returns {Promise<{versions: boolean, suspended: boolean}>} */
export async function freshDrive(name) {
  if (isForeign(name)) return { versions: true, suspended: false }; // otherwise the peers let no recipient edit
  return await ask(at(name)).then(learnDrive, () => ({ versions: false, suspended: true }));
}

const look = () => user.value && drives.value && !document.hidden && loadDrives(true).catch(() => {});
addEventListener("focus", look);
poll(look, EVERY_MS);
