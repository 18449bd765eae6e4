/** Tells whether the page has changed anything in the cluster, so that `ui/undo.js` never skips a change. */

/** Requests that are no GET, but change nothing for the user. */
const LOOKS = /^\/v1\/(console|sign|trace|archives|moves\/preview|shares\/(moves|seen))$|\?plan=true$/;

/** `any`: whether something was written since `ui/undo.js` last reset this. */
export const writes = { any: false };

/** Notes a request that has succeeded. @param {string} method @param {string} path @param {any} json */
export function noteRequest(method, path, json) {
  const isPreview = method === "POST" && path.endsWith("/rewind") && !json?.as_of;
  if (method !== "GET" && !isPreview && !LOOKS.test(path)) writes.any = true;
}
