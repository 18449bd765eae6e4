/** The page may go on at a peer of an earlier version, which lacks some routes and options. */

import { Problem } from "./api.js";
import { UNKNOWN_ARGUMENT } from "./uncoded.js";
import { inControlRoom } from "./words.js";

/** Whether a peer refused a request because it is older than the route or the option. Peers before 0.8.0 say so only in
 * words. @param {unknown} error */
export const isOlder = (error) =>
  error instanceof Problem &&
  (error.status === 405 || error.code === "NoSuchPath" || "unknown" in error.more ||
    (error.status === 400 && UNKNOWN_ARGUMENT.test(error.message)));

/** The sentence for it. @param {string} what What the peer cannot do. */
export const cannot = (what) =>
  `This ${inControlRoom() ? "peer" : "server"} runs an earlier version, which cannot ${what}.`;

/** A handler of errors that throws them on, and that of an earlier peer in these words.
 * @param {string} what As for `cannot`. @returns {(error: unknown) => never} */
export const orOlder = (what) => (error) => {
  throw isOlder(error) ? new Error(`${cannot(what)} Try again when it has been upgraded.`) : error;
};
