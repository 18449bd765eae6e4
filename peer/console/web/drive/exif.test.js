import { thumbnail } from "./exif.js";

/** The beginning of a JPEG with EXIF data, as cameras write it. @param {number} orientation */
function photo(orientation) {
  const small = [0xff, 0xd8, 1, 2, 0xff, 0xd9];
  const short = (/** @type {number} */ value) => [value & 255, value >> 8];
  const long = (/** @type {number} */ value) => [...short(value & 65535), ...short(value >> 16)];
  const notes = [
    ...[0x49, 0x49, 42, 0],
    ...long(8),
    ...[...short(1), ...short(0x0112), ...short(3), ...long(1), ...short(orientation), 0, 0, ...long(26)],
    ...[...short(2), ...short(0x0201), ...short(4), ...long(1), ...long(56)],
    ...[...short(0x0202), ...short(4), ...long(1), ...long(small.length), ...long(0)],
    ...small,
  ];
  const length = notes.length + 8;
  const exif = [0x45, 0x78, 0x69, 0x66, 0, 0];
  const other = [0xff, 0xe0, 0, 4, 7, 7];
  return new Uint8Array([0xff, 0xd8, ...other, 0xff, 0xe1, length >> 8, length & 255, ...exif, ...notes, 0xff, 0xda]);
}

/** @param {unknown} found @param {unknown} wanted */
function same(found, wanted) {
  if (found !== wanted) throw new Error(`${JSON.stringify(found)} instead of ${JSON.stringify(wanted)}`);
}

Deno.test("the EXIF thumbnail is extracted, unless the photo is rotated or truncated", () => {
  same(thumbnail(photo(1))?.join(), "255,216,1,2,255,217");
  same(thumbnail(photo(6)), null);
  same(thumbnail(new Uint8Array([0xff, 0xd8, 0xff, 0xda, 0, 0])), null);
  for (let length = 0; length < 80; length += 1) same(thumbnail(photo(1).slice(0, length)), null);
});
