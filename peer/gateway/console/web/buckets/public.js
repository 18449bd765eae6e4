/** Which keys of a bucket everybody may read, by the patterns that the peer has derived from its rules. Pure. */

/** @typedef {{read: string[], closed: string[], lists: boolean, writes: boolean}} Public */
/** What the list of buckets says of one. `public` is missing if the peer cannot tell now.
 * @typedef {{public?: Public | null, granted?: Record<string, Public>, encrypted: boolean, lock: {mode: string, days: number, years: number} | null}} Facts */

/** Whether a pattern of a policy matches the text. With `begun`: whether it matches some text that begins so.
 * @param {string} pattern @param {string} text */
function matches(pattern, text, begun = false) {
  const [wanted, found] = [[...pattern], [...text]];
  let [p, t, star, from] = [0, 0, -1, 0];
  while (t < found.length) {
    if (wanted[p] === "*") [star, from] = [p++, t];
    else if (wanted[p] === "?" || wanted[p] === found[t]) [p, t] = [p + 1, t + 1];
    else if (star < 0) return false;
    else [p, t] = [star + 1, ++from];
  }
  return begun || wanted.slice(p).every((one) => one === "*");
}

/** How much of a file, a folder (its key ends with `/`) or the whole bucket ("") everybody may read.
 * @param {Public | null | undefined} open @param {string} key @returns {"all" | "some" | ""} */
export function publicPart(open, key) {
  if (!open) return "";
  if (key && !key.endsWith("/")) {
    const fits = (/** @type {string} */ pattern) => matches(pattern, key);
    return open.read.some(fits) && !open.closed.some(fits) ? "all" : "";
  }
  const covers = (/** @type {string} */ pattern) => pattern.endsWith("*") && matches(pattern, key);
  const touches = (/** @type {string} */ pattern) => matches(pattern, key, true);
  if (open.closed.some(covers) || !open.read.some(touches)) return key ? "" : "some";
  return open.read.some(covers) && !open.closed.some(touches) ? "all" : "some";
}
