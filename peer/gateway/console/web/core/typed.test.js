import { bytesIn, countIn } from "./typed.js";

/** @param {(text: string) => number | null} read @param {Record<string, number | null>} known */
function check(read, known) {
  for (const [text, wanted] of Object.entries(known)) {
    if (read(text) !== wanted) throw new Error(`${text} is ${read(text)}, not ${wanted}`);
  }
}

Deno.test("a quota in bytes is parsed with its unit, and nonsense is refused", () =>
  check(bytesIn, {
    "500 GB": 5e11,
    "1.5tb": 1.5e12,
    "1,5 TB": null,
    "2,000 GB": null,
    "0.4": null,
    "20GiB": 20 * 1024 ** 3,
    "10k": 10_000,
    "7": 7,
    "": 0,
    none: 0,
    "0": 0,
    "5 apples": null,
    "-1 GB": null,
    "1.2.3 GB": null,
    "5 iB": null,
    "9999 PB": null,
  }));

Deno.test("a quota in files is parsed with thousands separators, and nonsense is refused", () =>
  check(countIn, { "1,000,000": 1_000_000, "1 000": 1000, "12345": 12_345, "": 0, many: null, "1,00": null }));
