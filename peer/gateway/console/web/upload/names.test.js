/** Which names exist, and what fits, without a cluster. */

import { same } from "../core/same.test.js";
import { md5 } from "../vendor/md5.js";
import { existing, inOrder, isUnchanged, justBefore, lookUp, respelled } from "./names.js";
import { fitting, groups, roomIn } from "./room.js";

/** A bucket that is listed as the API does it, and counts the pages. @param {string[]} keys */
function bucket(keys) {
  const bytes = new TextEncoder();
  const byBytes = (/** @type {string} */ a, /** @type {string} */ b) => {
    const [one, other] = [bytes.encode(a), bytes.encode(b)];
    const at = one.findIndex((byte, index) => byte !== other[index]);
    return at < 0 ? one.length - other.length : (one[at] ?? 0) - (other[at] ?? -1);
  };
  const sorted = [...keys].sort(byBytes);
  const told = { pages: 0 };
  const page = (/** @type {string} */ after, /** @type {number} */ limit) => {
    told.pages += 1;
    const rest = sorted.filter((key) => byBytes(key, after) > 0);
    const objects = rest.slice(0, limit).map((key) => ({ key, size: key.length, modified: "" }));
    return Promise.resolve({ objects, next: rest.length > limit ? (objects.at(-1)?.key ?? null) : null });
  };
  return { page, told, byBytes };
}

Deno.test("names are compared as the cluster sorts them", () => {
  const keys = ["", "a", "a/b", "a-b", "ab", "\u{10000}", "\uffff", "\ue000", "\ud7ff", "é", "é/", "\u{1f980}x"];
  same([...keys].sort(inOrder), [...keys].sort(bucket([]).byBytes));
  for (const key of keys.slice(1)) same(inOrder(justBefore(key), key) < 0, true);
});

Deno.test("a name that only the other kind has is blocked, and few pages tell that", async () => {
  const many = Array.from({ length: 1_500 }, (_, at) => `far-${at}`);
  const stored = ["both", "both/a", "empty/", "e\u0301/a", "far/deep/a", "file", "top/file", "other/a", ...many];
  const { page, told } = bucket(stored.map((path) => `in/${path}`));
  const paths = ["both", "both/b", "empty", "é", "far", "file/a/b", "top/file/", "other/b", "new/a", ...many];
  const { there, blocked } = await lookUp("in/", paths, page);
  same([...blocked].sort(), ["empty", "far", "file/", "top/file/", "é"]);
  same([there.has("both"), there.has("far-7"), told.pages <= 5], [true, true, true]);
});

Deno.test("a file is found behind a page that has only deleted files of its folder", async () => {
  const { page } = bucket(["top/b"]);
  for (const next of ["top/", "top/a"]) {
    const { there } = await lookUp(
      "",
      ["top/b"],
      async (after, limit) => after < next ? { objects: [], next } : page(after, limit),
    );
    same([...there.keys()], ["top/b"]);
  }
});

Deno.test("existing names are found with few pages", async () => {
  const many = Array.from({ length: 5_000 }, (_, at) => `photos/${String(at).padStart(5, "0")}`);
  const { page, told } = bucket([...many, "\u{1f980}", "zebra"]);
  const wanted = ["photos/00003", "photos/04999", "photos/none", "new/a", "new/b", "\u{1f980}", "\uffff"];
  const found = await existing(wanted, page);
  same([...found.keys()].sort(), ["photos/00003", "photos/04999", "\u{1f980}"].sort());
  same(told.pages <= wanted.length, true);
  const fresh = bucket(many);
  await existing(Array.from({ length: 3_000 }, (_, at) => `zoo/${at}`), fresh.page);
  same(fresh.told.pages, 1);
});

const MB = 1e6;
const line = { objects: 1, max_objects: null };

Deno.test("the tightest quota limits an upload, less the bytes that are being sent", () => {
  const usage = {
    users: [{ ...line, name: "ann", bytes: 10 * MB, max_bytes: 100 * MB }],
    tenants: [{ ...line, name: "ann", bytes: 10 * MB, max_bytes: null }],
    buckets: [
      { ...line, name: "b", bytes: 0, max_bytes: 50 * MB },
      { ...line, name: "c", bytes: 0, max_bytes: 1 },
    ],
  };
  const room = roomIn(usage, "b", { bytes: 20 * MB, files: 1 });
  same([room.bytes, room.files, room.of], [30 * MB, null, "the drive's quota"]);
  same(roomIn({ ...usage, users: [], buckets: [] }, "b", { bytes: 0, files: 0 }).bytes, null);
});

Deno.test("files and folders that fit the quota are proposed, the smallest first", () => {
  const file = (/** @type {string} */ path, /** @type {number} */ size) => ({
    path,
    file: /** @type {any} */ ({ size }),
  });
  const files = [file("trip/raw/1", 9), file("trip/raw/2", 9), file("trip/a", 5), file("trip/b", 2)];
  const all = groups(files);
  same(all.map((one) => [one.name, one.bytes]), [["raw/", 18], ["a", 5], ["b", 2]]);
  const room = { bytes: 10, files: Infinity, of: "", most: 10 };
  same([...fitting(all, room)].map((one) => one.name), ["b", "a"]);
  same(fitting(all, { ...room, files: 0 }).size, 0);
});

Deno.test("each name of a path takes the spelling that is stored", async () => {
  const [one, two] = ["\u00e9", "e\u0301"];
  const keys = [`${two}/${one}.txt`, `a/${two}`, `b/${one}`, `b/${two}`, `c/${one}`];
  /** @type {string[]} */
  const asked = [];
  const among = (/** @type {string} */ folder, /** @type {string[]} */ names) => {
    asked.push(folder);
    return Promise.resolve(new Set(names.filter((name) => keys.some((key) => key.startsWith(folder + name)))));
  };
  const paths = [
    `${one}/${two}.txt`,
    `${one}/new/x`,
    `a/${one}`,
    `b/${two}`,
    `c/${one}`,
    `c/${two}`,
    `d/${one}`,
    "e/f",
  ];
  same(Object.fromEntries(await respelled(paths, among)), {
    [`${one}/${two}.txt`]: `${two}/${one}.txt`,
    [`${one}/new/x`]: `${two}/new/x`,
    [`a/${one}`]: `a/${two}`,
  });
  same(asked, ["", `${two}/`, "a/", "b/", "c/"]);
  await respelled(["a/b", "c"], () => Promise.reject(new Error("names without accents need no request")));
});

Deno.test("times are the same at the coarser of their precisions", () => {
  const unchanged = (/** @type {string} */ here, /** @type {string} */ there, size = 1) =>
    isUnchanged(
      { size, lastModified: Date.parse(`2019-05-04T10:00:${here}Z`) },
      { key: "", size: 1, modified: "", changed: `2019-05-04T10:00:${there}Z` },
    );
  same([unchanged("01.123", "01.123999"), unchanged("01.123", "01.000"), unchanged("02", "03.5")], [true, true, true]);
  same([unchanged("01.123", "01.124"), unchanged("01", "02.5"), unchanged("01", "01", 2)], [false, false, false]);
});

Deno.test("MD5 is right at the ends of blocks, and in pieces", () => {
  const bytes = (/** @type {number} */ length) => Uint8Array.from({ length }, (_, at) => at * 7);
  same([0, 55, 56, 64].map((length) => md5(bytes(length)).toBase64()), [
    "1B2M2Y8AsgTpgAmY7PhCfg==",
    "jSQoAoimllWf2NWqG22Mbg==",
    "7yxytyVMkkWeSY7d1Kzlcw==",
    "ovyzmiU7m3hbH5dRj6N2gw==",
  ]);
  const pieces = md5.create().update(bytes(300).subarray(0, 128)).update(bytes(300).subarray(128));
  same(pieces.digest().toBase64(), "BO/R5qTgbjeUaUFUJ521gg==");
});
