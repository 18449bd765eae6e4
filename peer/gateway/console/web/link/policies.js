/** Reads the policies and groups of a tenant. */

import { ask, query } from "./api.js";

/** @typedef {{name: string, policy: string, built_in: boolean}} Policy */
/** @typedef {{name: string, policies: string[], members?: string[]}} Group */

/** What the built-in policies allow, in words. */
export const BUILT_IN = /** @type {Record<string, string | null>} */ ({
  __proto__: null,
  readonly: "Lists and reads files",
  readwrite: "Reads and changes files and settings",
  writeonly: "Stores files, and sees none",
  backup: "Reads, stores and deletes files, but removes no version and changes no setting",
});

/** @param {"policies" | "groups"} kind @param {string} [tenant] Without it, the user's own. @returns {Promise<any[]>} */
export const allOf = (kind, tenant) => ask(`/v1/${kind}${query({ tenant })}`).then((told) => told[kind]);
