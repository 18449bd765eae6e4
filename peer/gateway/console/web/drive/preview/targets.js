/** Where a link or a picture in a stored document points. Pure. */

const KEY_BYTES = 1024;

/** The name by which links reach a heading. @param {string} heading */
export const anchorOf = (heading) =>
  heading.trim().toLowerCase().replace(/[^\p{L}\p{N}\s_-]/gu, "").replace(/\s/g, "-");

/** @param {string} text */
function unescaped(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** Another site, a file or folder of the same drive, or a heading; null for any other kind of address.
 * @param {string} address @param {string} from The key of the document.
 * @returns {{url: string} | {key: string} | {anchor: string} | null} */
export function targetOf(address, from) {
  if (address.startsWith("#")) return { anchor: anchorOf(unescaped(address.slice(1))) };
  const whole = address.startsWith("//") ? `https:${address}` : address;
  if (URL.canParse(whole)) {
    const { protocol, href } = new URL(whole);
    return ["https:", "http:", "mailto:"].includes(protocol) ? { url: href } : null;
  }
  const path = unescaped(address.replace(/[?#].*/s, ""));
  const names = path.startsWith("/") ? [] : from.split("/").slice(0, -1);
  for (const name of path.split("/")) {
    if (name === ".." && names.pop() === undefined) return null;
    if (!/^\.{0,2}$/.test(name)) names.push(name);
  }
  const key = names.join("/") + (names.length && /(^|\/)\.{0,2}$/.test(path) ? "/" : "");
  return path && key && new TextEncoder().encode(key).length <= KEY_BYTES ? { key } : null;
}
