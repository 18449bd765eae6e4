/** Tells whether a share link still works, and from where it can be opened. */

/** A link as the API describes it.
 * @typedef {{id: string, url: string, bucket: string, key?: string, prefix?: string, version?: string | null, expires: string | null, password: boolean, downloads: number | null, used: number | null}} Link */

const PRIVATE = /^(10\.|192\.168\.|169\.254\.|172\.(1[6-9]|2\d|3[01])\.|\[f[cde])/;

/** Why a link does not work any more; "" while it works.
 * @param {Link} link @param {number} [now] @returns {"expired" | "used up" | ""} */
export function whyEnded({ expires, downloads, used }, now = Date.now()) {
  if (expires && Date.parse(expires) <= now) return "expired";
  return downloads && (used ?? 0) >= downloads ? "used up" : "";
}

/** From where a link can be opened; "" if from everywhere.
 * @param {string} url @returns {"on this computer" | "in your network" | ""} */
export function reachOf(url) {
  const { hostname } = new URL(url);
  if (hostname === "localhost" || hostname === "[::1]" || hostname.startsWith("127.")) return "on this computer";
  const is_name = !/^[\d.]+$|^\[/.test(hostname);
  if (
    PRIVATE.test(hostname) ||
    (is_name && (!hostname.includes(".") || /\.(local|lan|internal|home\.arpa)$/.test(hostname)))
  ) {
    return "in your network";
  }
  return "";
}
