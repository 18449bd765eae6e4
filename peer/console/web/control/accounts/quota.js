/** Sizes and numbers as operators type them: "500 GB". */

const UNITS = ["", "k", "m", "g", "t", "p"];

/** Bytes; 0 for no limit, null if it cannot be read. GB are powers of 1000, GiB of 1024. @param {string} text @returns {number | null} */
export function bytesIn(text) {
  const plain = text.trim().toLowerCase();
  if (["", "0", "none", "no limit"].includes(plain)) return 0;
  const [, digits = "", unit = "", binary = ""] = plain.match(/^(\d+(?:[.,]\d+)?)\s*([kmgtp]?)(i?)b?$/) ?? [];
  if (!digits || (binary && !unit)) return null;
  const bytes = Math.round(Number(digits.replace(",", ".")) * (binary ? 1024 : 1000) ** UNITS.indexOf(unit));
  return bytes >= 1 && bytes <= 2 ** 60 ? bytes : null;
}

/** A number of files; 0 for no limit, null if it cannot be read. Marks between thousands may be typed. @param {string} text @returns {number | null} */
export function countIn(text) {
  const plain = text.trim().toLowerCase();
  if (["", "none", "no limit"].includes(plain)) return 0;
  return /^\d{1,3}(?:[ .,']?\d{3})*$|^\d+$/.test(plain) ? Number(plain.replace(/\D/g, "")) : null;
}
