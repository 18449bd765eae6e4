/** MD5 (RFC 1321), which browsers do not offer. It protects nothing here: rclone recognises a file by it. */

const BLOCK = 64;
const SINES = Int32Array.from({ length: 64 }, (_, at) => Math.floor(2 ** 32 * Math.abs(Math.sin(at + 1))));

/** @param {number} word @param {number} bits */
const turned = (word, bits) => (word << bits) | (word >>> (32 - bits));
/** @param {number} step */
const sine = (step) => /** @type {number} */ (SINES[step]);

/** Mixes the blocks of `bytes` into `state`; an incomplete last one is left out.
 * @param {Int32Array} state @param {Uint8Array} bytes */
function mix(state, bytes) {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  let [p = 0, q = 0, r = 0, s = 0] = state;
  for (let at = 0; at + BLOCK <= bytes.length; at += BLOCK) {
    let a = p | 0, b = q | 0, c = r | 0, d = s | 0;
    for (let i = 0; i < 16; i += 4) {
      a = b + turned(a + view.getInt32(at + 4 * i, true) + sine(i) + (d ^ b & (c ^ d)), 7) | 0;
      d = a + turned(d + view.getInt32(at + 4 * i + 4, true) + sine(i + 1) + (c ^ a & (b ^ c)), 12) | 0;
      c = d + turned(c + view.getInt32(at + 4 * i + 8, true) + sine(i + 2) + (b ^ d & (a ^ b)), 17) | 0;
      b = c + turned(b + view.getInt32(at + 4 * i + 12, true) + sine(i + 3) + (a ^ c & (d ^ a)), 22) | 0;
    }
    for (let i = 16; i < 32; i += 4) {
      a = b + turned(a + view.getInt32(at + (20 * i + 4 & 63), true) + sine(i) + (c ^ d & (b ^ c)), 5) | 0;
      d = a + turned(d + view.getInt32(at + (20 * i + 24 & 63), true) + sine(i + 1) + (b ^ c & (a ^ b)), 9) | 0;
      c = d + turned(c + view.getInt32(at + (20 * i + 44 & 63), true) + sine(i + 2) + (a ^ b & (d ^ a)), 14) | 0;
      b = c + turned(b + view.getInt32(at + (20 * i & 63), true) + sine(i + 3) + (d ^ a & (c ^ d)), 20) | 0;
    }
    for (let i = 32; i < 48; i += 4) {
      a = b + turned(a + view.getInt32(at + (12 * i + 20 & 63), true) + sine(i) + (c ^ d ^ b), 4) | 0;
      d = a + turned(d + view.getInt32(at + (12 * i + 32 & 63), true) + sine(i + 1) + (b ^ c ^ a), 11) | 0;
      c = d + turned(c + view.getInt32(at + (12 * i + 44 & 63), true) + sine(i + 2) + (a ^ b ^ d), 16) | 0;
      b = c + turned(b + view.getInt32(at + (12 * i + 56 & 63), true) + sine(i + 3) + (d ^ a ^ c), 23) | 0;
    }
    for (let i = 48; i < 64; i += 4) {
      a = b + turned(a + view.getInt32(at + (28 * i & 63), true) + sine(i) + (c ^ (b | ~d)), 6) | 0;
      d = a + turned(d + view.getInt32(at + (28 * i + 28 & 63), true) + sine(i + 1) + (b ^ (a | ~c)), 10) | 0;
      c = d + turned(c + view.getInt32(at + (28 * i + 56 & 63), true) + sine(i + 2) + (a ^ (d | ~b)), 15) | 0;
      b = c + turned(b + view.getInt32(at + (28 * i + 20 & 63), true) + sine(i + 3) + (d ^ (c | ~a)), 21) | 0;
    }
    p = p + a | 0;
    q = q + b | 0;
    r = r + c | 0;
    s = s + d | 0;
  }
  state.set([p, q, r, s]);
}

export class Md5 {
  #state = Int32Array.of(0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476);
  #length = 0;
  #rest = new Uint8Array();

  /** Takes the next bytes. Each piece but the last must have a multiple of 64 bytes. @param {Uint8Array} bytes */
  add(bytes) {
    if (this.#rest.length) throw new Error("Only the last piece may end within a block.");
    mix(this.#state, bytes);
    this.#length += bytes.length;
    this.#rest = bytes.slice(bytes.length - (bytes.length % BLOCK));
    return this;
  }

  /** The sum in base64. */
  sum() {
    const last = new Uint8Array(this.#rest.length < BLOCK - 8 ? BLOCK : 2 * BLOCK);
    last.set([...this.#rest, 0x80]);
    const view = new DataView(last.buffer);
    view.setBigUint64(last.length - 8, BigInt(this.#length) * 8n, true);
    const state = this.#state.slice();
    mix(state, last);
    state.forEach((word, at) => view.setInt32(4 * at, word, true));
    return btoa(String.fromCharCode(...last.subarray(0, 16)));
  }
}
