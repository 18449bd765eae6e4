/** Makes a key of age. Browsers offer `crypto.subtle` only over TLS, so a library computes the curve. */

import { bech32 } from "../vendor/bech32.js";
import { x25519 } from "../vendor/x25519.js";

/** The private `identity` and the public `recipient` of 32 bytes, by default random ones.
 * @param {Uint8Array} [secret] @returns {{identity: string, recipient: string}} */
export const ageKey = (secret = crypto.getRandomValues(new Uint8Array(32))) => ({
  identity: bech32.encode("age-secret-key-", bech32.toWords(secret)).toUpperCase(),
  recipient: bech32.encode("age", bech32.toWords(x25519.getPublicKey(secret))),
});
