/** Names as searches compare them. `plain` of `peer/base/words.py` does the same. */

export const NOT_ASCII = /[^ -~]/;
/** Letters that Unicode does not decompose. @type {Record<string, string>} */
const SPELLED = { ø: "o", ł: "l", đ: "d", ð: "d", ħ: "h", ı: "i", ς: "σ", ß: "ss", æ: "ae", œ: "oe", þ: "th" };

const spelled = (/** @type {string} */ letter) => SPELLED[letter] ?? "";

/** Without capitals and accents, however these are encoded. One letter stays one. @param {string} name */
export const unaccented = (name) =>
  name.toLowerCase().normalize("NFD").replace(/[\u0300-\u036føłđðħıς]/g, spelled).normalize();

/** As `unaccented`, and with ß as ss. @param {string} name */
export const plain = (name) => NOT_ASCII.test(name) ? unaccented(name).replace(/[ßæœþ]/g, spelled) : name.toLowerCase();
