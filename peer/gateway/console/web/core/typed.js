/** Sizes and numbers as people type them. Sizes have the grammar of the command line (`parse_size`). */

import { count, size } from "./format.js";

const UNITS = ["", "k", "m", "g", "t", "p"];

/** Bytes; 0 for no limit, null if it cannot be read. GB are powers of 1000, GiB of 1024. @param {string} text @returns {number | null} */
export function bytesIn(text) {
  const plain = text.trim().toLowerCase();
  if (["", "none"].includes(plain)) return 0;
  const [, whole = "", part = "", unit = "", binary = ""] =
    plain.match(/^(\d*)(?:\.(\d{0,6}))?\s*(?:([kmgtp])(i?))?\s*(?:b|bytes?)?$/) ?? [];
  if (!whole && !part) return null;
  const digits = BigInt(whole + part);
  const bytes = Number(digits * (binary ? 1024n : 1000n) ** BigInt(UNITS.indexOf(unit)) / 10n ** BigInt(part.length));
  return (bytes || !digits) && bytes <= 2 ** 60 ? bytes : null; // half a byte must not mean no limit
}

/** What `bytesIn` makes of a text, or why it cannot read it: the hint of every field for a size. @param {string} text */
export function understood(text) {
  if (text.includes(",")) return "A comma can mean thousands or decimals. Write 2000 GB or 2.5 GB.";
  const bytes = bytesIn(text);
  if (!bytes) return bytes === null ? "This is no size. Write it like 500 GiB." : "Such as 500 GiB or 1.5 TB.";
  return /[kmgtp]i?\s*(b|$)/i.test(text)
    ? `That is ${size(bytes)}.`
    : `That is ${count(bytes)} bytes. A number alone means bytes.`;
}

/** A number of files; 0 for no limit, null if it cannot be read. Marks between thousands may be typed. @param {string} text @returns {number | null} */
export function countIn(text) {
  const plain = text.trim().toLowerCase();
  if (["", "none", "no limit"].includes(plain)) return 0;
  const number = Number(plain.replace(/\D/g, ""));
  return /^\d{1,3}(?:[ .,']?\d{3})*$|^\d+$/.test(plain) && Number.isSafeInteger(number) ? number : null;
}
