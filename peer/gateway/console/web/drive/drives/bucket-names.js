/** Bucket names for new drives. File managers show them, so they say whose drive it is: `ben-files`. */

import { random } from "../../core/random.js";

export const FIRST_TITLE = "My files";
const NUMBERS = ["", "-2", "-3", "-4", "-5"];
/** Each word is a letter, followed by its spelling in ASCII. */
const SPELLINGS = `ßss æae œoe øo łl đd ðd þth ıi ħh ' ’
  аa бb вv гg ґg дd ђdj еe єye жzh зz иi іi јj кk лl љlj мm нn њnj оo пp рr сs тt ћc уu фf хkh цts чch џdz шsh щshch
  ъ ыy ь эe юyu яya αa βv γg δd εe ζz ηi θth ιi κk λl μm νn ξx οo πp ρr σs ςs τt υy φf χch ψps ωo`;
const ASCII = new Map(SPELLINGS.split(/\s+/).map((word) => [word[0], word.slice(1)]));

/** Up to 26 characters of a text that a bucket name may have, without the domain of an e-mail address.
 * @param {string} text */
const slug = (text) =>
  text.normalize("NFKD").toLowerCase()
    .replace(/\p{M}|@\S+\.\S+/gu, "")
    .replace(/[^a-z0-9]/g, (letter) => ASCII.get(letter) ?? "-")
    .replace(/-+/g, "-")
    .slice(0, 26)
    .replace(/^-|-$/g, "");

/** A hash of a text, in eight hex digits (FNV-1a). @param {string} text */
export function mixed(text) {
  const hash = new TextEncoder().encode(text).reduce(
    (so_far, byte) => Math.imul(so_far ^ byte, 0x01000193),
    0x811c9dc5,
  );
  return (hash >>> 0).toString(16).padStart(8, "0");
}

/** The names to try, the best first. All but the last are the same in every tab.
 * @param {{name: string, tenant: string, limited?: boolean}} user @param {string} title */
export function bucketNames({ name, tenant, limited }, title) {
  const owner = slug(limited || tenant === "operators" ? name : tenant); // policies often allow USER-*
  const plain = slug(title) || "drive";
  const what = owner && title === FIRST_TITLE ? "files" : plain;
  const stem = !owner || what.startsWith(`${owner}-`) ? what : `${owner}-${what}`;
  // The last two begin with the title, for policies that expect that.
  return [...NUMBERS.map((number) => stem + number), `${plain}-${mixed(tenant)}`, `${plain}-${random(4)}`];
}
