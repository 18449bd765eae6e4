/** Bytes as text, for previews. */

const MARKS = /** @type {const} */ ([
  ["utf-16le", [0xff, 0xfe]],
  ["utf-16be", [0xfe, 0xff]],
]);
const SAMPLE_BYTES = 4096;
/** No text has these characters. */
// deno-lint-ignore no-control-regex
const BINARY = /[\x00-\x06\ufffd]/;

/** UTF-16 without a mark. Its spaces, digits and line ends have a zero byte, which is on the same side in all of them.
 * @param {Uint8Array} sample */
function unmarked(sample) {
  const zeros = (/** @type {number} */ side) => sample.filter((byte, at) => !byte && at % 2 === side).length;
  const name = zeros(1) > zeros(0) ? "utf-16le" : "utf-16be";
  const text = new TextDecoder(name).decode(sample, { stream: true });
  return BINARY.test(text) || !/^[ -~]{2,}$|[\n\r ]/.test(text) ? null : name;
}

/** The encoding that the bytes themselves show; "" if it is none of Unicode's; null if they are not text.
 * @param {Uint8Array} bytes @param {boolean} cut Whether they are only the beginning, which may end within a character. */
export function unicodeOf(bytes, cut) {
  const marked = MARKS.find(([, mark]) => mark.every((byte, at) => bytes[at] === byte));
  if (marked) return marked[0];
  const sample = bytes.subarray(0, SAMPLE_BYTES);
  if (sample.includes(0)) return unmarked(sample);
  try {
    new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: cut });
    return "utf-8";
  } catch {
    return "";
  }
}

/** The encoding of a text that is not Unicode: the one that its content type names, else that of Windows in the West.
 * @param {string} type */
export function legacyOf(type) {
  try {
    const { encoding } = new TextDecoder(/charset="?([\w-]+)/i.exec(type)?.[1]);
    if (!encoding.startsWith("utf-")) return encoding;
  } catch { /* the browser does not know the name */ }
  return "windows-1252";
}

/** The text, with every line end as "\n". @param {Uint8Array} bytes @param {string} encoding @param {boolean} cut */
export const decoded = (bytes, encoding, cut) =>
  new TextDecoder(encoding).decode(bytes, { stream: cut }).replace(/\r\n?/g, "\n");

/** The line numbers of a text, one a line. @param {string} text */
export function numbers(text) {
  const lines = text.split("\n").length - (text.endsWith("\n") ? 1 : 0);
  return Array.from({ length: lines }, (_, at) => at + 1).join("\n");
}
