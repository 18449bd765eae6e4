/** Makes drives. */

import { ask, at, Problem, request, user } from "../../link/api.js";
import { setSetting } from "../../link/settings.js";
import { bucketNames, FIRST_TITLE } from "./bucket-names.js";
import { driveOf, KEPT_DAYS } from "./drives.js";

/** Makes the first drive. Several pages that open at once make only one. */
export const makeFirst = () => make(FIRST_TITLE, { first: true });

/** The bucket names to try for a new drive of the signed-in user. @param {string} title */
export const namesFor = (title) => (user.value ? bucketNames(user.value, title) : []);

/** Without those that one of the user's keys names: the key for a deleted drive must not open a new one.
 * @param {string[]} names */
async function ungranted(names) {
  /** @type {{keys: {grants?: {bucket: string}[]}[]}} */
  const { keys } = await ask("/v1/keys");
  return names.filter((name) => !keys.some((key) => key.grants?.some((grant) => grant.bucket === name)));
}

/** Makes a drive under the `chosen` bucket name, or else the best that is free and allowed.
 * @param {string} title */
export async function make(title, { chosen = "", first = false } = {}) {
  let refusal = new Error("Another drive has this bucket name.");
  for (const name of chosen ? [chosen] : await ungranted(namesFor(title))) {
    const answer = await request(at(name), { method: "PUT", json: { title } }).catch((error) => {
      if (!(error instanceof Problem && [400, 403, 409].includes(error.status))) throw error;
      refusal = error;
    });
    if (!answer) continue;
    if (answer.status === 201) return await keepVersions(name, title, true);
    const there = driveOf(await answer.json());
    if (first && there.title === title) return there.versions ? there : await keepVersions(name, title, false);
  }
  throw refusal;
}

/** Lets a drive keep deleted and replaced files for KEPT_DAYS. If that fails, removes it if this page `created` it.
 * @param {string} name @param {string} title @param {boolean} created */
async function keepVersions(name, title, created) {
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
    if (created) await ask(at(name), { method: "DELETE" }).catch(() => {});
    throw error;
  }
}
