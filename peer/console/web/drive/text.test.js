import { decoded, numbers } from "./text.js";

/** @param {unknown} found @param {unknown} wanted */
function same(found, wanted) {
  if (found !== wanted) throw new Error(`${JSON.stringify(found)} instead of ${JSON.stringify(wanted)}`);
}

Deno.test("text is decoded from UTF-8, Latin-1 or UTF-16, and binary data is refused", () => {
  const whole = new TextEncoder().encode("añ");
  same(decoded(whole, false), "añ");
  same(decoded(whole.subarray(0, 2), true), "a");
  same(decoded(new Uint8Array([0x61, 0xf1]), false), "añ");
  same(decoded(new Uint8Array([0xff, 0xfe, 0x61, 0]), false), "a");
  same(decoded(new Uint8Array([0x61, 0, 1]), false), null);
});

Deno.test("every line has a number", () => {
  same(numbers("a\nb\n"), "1\n2");
  same(numbers("a\n\nb"), "1\n2\n3");
});
