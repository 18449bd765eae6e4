/** Makes a key of age (X25519). Browsers offer `crypto.subtle` only over TLS, so the curve is computed here.
 *
 * BigInt does not run in constant time. That is acceptable for one multiplication of a new key on the user's device. */

const PRIME = 2n ** 255n - 19n;
const BASE = 9n;
const A24 = 121665n;
const LETTERS = "qpzry9x8gf2tvdw0s3jn54khce6mua7l";
const GENERATOR = [0x3b6a57b2, 0x26508e6d, 0x1ea119fa, 0x3d4233dd, 0x2a1462b3];

const reduced = (/** @type {bigint} */ value) => ((value % PRIME) + PRIME) % PRIME;

/** By Fermat's little theorem. @param {bigint} value */
function inverse(value) {
  let result = 1n;
  for (const bit of (PRIME - 2n).toString(2)) result = reduced(result * result * (bit === "1" ? value : 1n));
  return result;
}

/** The Montgomery ladder of RFC 7748, from the base point. @param {Uint8Array} secret */
function publicOf(secret) {
  const number = secret.reduceRight((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
  const clamped = (number & (2n ** 254n - 8n)) | 2n ** 254n;
  let [x2, z2, x3, z3] = [1n, 0n, BASE, 1n];
  for (const bit of clamped.toString(2)) {
    if (bit === "1") [x2, z2, x3, z3] = [x3, z3, x2, z2];
    const [aa, bb] = [(x2 + z2) ** 2n, (x2 - z2) ** 2n];
    const [da, cb] = [(x3 - z3) * (x2 + z2), (x3 + z3) * (x2 - z2)];
    [x2, z2] = [reduced(aa * bb), reduced((aa - bb) * (aa + A24 * (aa - bb)))];
    [x3, z3] = [reduced((da + cb) ** 2n), reduced(BASE * (da - cb) ** 2n)];
    if (bit === "1") [x2, z2, x3, z3] = [x3, z3, x2, z2];
  }
  const x = reduced(x2 * inverse(z2));
  return Uint8Array.from({ length: 32 }, (_, at) => Number((x >> BigInt(8 * at)) & 255n));
}

/** Bech32 of BIP 173. @param {string} prefix @param {Uint8Array} bytes */
function bech32(prefix, bytes) {
  const bits = [...bytes].map((byte) => byte.toString(2).padStart(8, "0")).join("");
  const data = (bits.match(/.{1,5}/g) ?? []).map((five) => parseInt(five.padEnd(5, "0"), 2));
  const codes = [...prefix].map((letter) => letter.charCodeAt(0));
  const expanded = [...codes.map((code) => code >> 5), 0, ...codes.map((code) => code & 31)];
  let sum = 1;
  for (const value of [...expanded, ...data, 0, 0, 0, 0, 0, 0]) {
    const top = sum >> 25;
    sum = GENERATOR.reduce((now, one, at) => ((top >> at) & 1 ? now ^ one : now), ((sum & 0x1ffffff) << 5) ^ value);
  }
  const checksum = [25, 20, 15, 10, 5, 0].map((shift) => ((sum ^ 1) >> shift) & 31);
  return `${prefix}1${[...data, ...checksum].map((value) => LETTERS[value]).join("")}`;
}

/** The private `identity` and the public `recipient` of 32 bytes, by default random ones. @param {Uint8Array} [secret] */
export const ageKey = (secret = crypto.getRandomValues(new Uint8Array(32))) => ({
  identity: bech32("age-secret-key-", secret).toUpperCase(),
  recipient: bech32("age", publicOf(secret)),
});
