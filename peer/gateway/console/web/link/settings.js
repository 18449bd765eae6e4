/** The settings of buckets, by their names in the peers' table (`peer/services/bucketsettings/table.py`). */

import { ask, at, Problem } from "./api.js";

/** Resolves to the JSON of a setting; to null if it is not set.
 * @param {string} bucket @param {string} name @returns {Promise<any>} */
export const setting = (bucket, name) =>
  ask(at(bucket, name)).catch((error) => {
    const unset = error instanceof Problem && error.status === 404 && !/^NoSuch(Bucket|Path)$/.test(error.code);
    if (unset) return null;
    throw error;
  });

/** Replaces a setting. @param {string} bucket @param {string} name @param {object} json @returns {Promise<any>} */
export const setSetting = (bucket, name, json) => ask(at(bucket, name), { method: "PUT", json });
