import { same } from "../../core/same.test.js";
import { decoded, legacyOf, numbers, unicodeOf } from "./text.js";

/** @param {number[] | Uint8Array} given @param {boolean} [cut] @param {string} [type] */
function read(given, cut = false, type = "text/plain; charset=utf-8") {
  const bytes = new Uint8Array(given);
  const unicode = unicodeOf(bytes, cut);
  return unicode === null ? null : decoded(bytes, unicode || legacyOf(type), cut);
}

Deno.test("text is decoded from UTF-8, UTF-16 or the encoding that its type names, and binary data is refused", () => {
  const whole = new TextEncoder().encode("añ");
  same(read(whole), "añ");
  same(read([0xef, 0xbb, 0xbf, ...whole]), "añ");
  same(read(whole.subarray(0, 2), true), "a");
  same(read([0x61, 0xf1, 0x80]), "añ€");
  same(read([0xe4, 0xe0], false, 'text/csv; charset="windows-1251"'), "да");
  same(read([0xf1], false, "text/csv; charset=nonsense"), "ñ");
  same(read([0xff, 0xfe, 0x61, 0]), "a");
  same(read([0x34, 0x04, 0x30, 0x04, 13, 0, 10, 0]), "да\n");
  same(read([0, 0x61, 0, 13, 0, 0x62]), "a\nb");
  same(read([0x61, 0, 1]), null);
  same(read([0x50, 0x4b, 3, 4, 10, 0, 0, 0]), null);
});

Deno.test("every line has a number", () => {
  same(numbers("a\nb\n"), "1\n2");
  same(numbers("a\n\nb"), "1\n2\n3");
});
