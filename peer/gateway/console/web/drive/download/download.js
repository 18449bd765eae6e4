/** Downloads. The browser itself saves files from signed addresses, so their data does not go through the page's memory. */

import { h } from "../../core/dom.js";
import { counted, size } from "../../core/format.js";
import { ask } from "../../link/api.js";
import { home } from "../../link/members.js";
import { copyable, dialog } from "../../ui/dialog.js";
import { fail, toast } from "../../ui/toast.js";
import { drives } from "../drives/drives.js";
import { isForeign, loadReceived, shareAt } from "../drives/received.js";
import { commands, commonFolder } from "./selected.js";

/** @typedef {import("./selected.js").Item} Item */

/** For larger downloads the page offers commands that can go on through another peer: a zip file breaks off if its peer
 * stops. */
const LARGE_BYTES = 20e9;
const BEGINS_MS = 60_000;
export const NEEDS_KEY =
  "This file is encrypted with its owner's key (SSE-C). Only an S3 program with that key can open it.";

/** Signed addresses that open objects for some hours.
 * @param {string} bucket @param {{key: string, version?: string}[]} objects @returns {Promise<string[]>} */
export async function signed(bucket, objects) {
  // Signing checks no rights, and the browser does not tell why an address fails.
  const foreign = isForeign(bucket);
  const signing = ask("/v1/sign", { method: "POST", json: { bucket, objects } });
  const [{ paths }] = await Promise.all([signing, foreign && loadReceived()]);
  if (foreign && !objects.every(({ key }) => shareAt(bucket, key))) {
    throw new Error("This is no longer shared with you.");
  }
  return paths.map((/** @type {string} */ path) => home.value + path);
}

/** Saves one file as it is; several files, or a folder, as one zip file.
 * @param {string} bucket @param {Item[]} items If there are folders among them, all must lie in the same folder. */
export async function download(bucket, items) {
  const [one] = items;
  if (!one) return;
  try {
    if (items.length === 1 && !one.folder) {
      const [url] = await signed(bucket, [{ key: one.key, version: one.version }]);
      return save(`${url}&save=1`);
    }
    const folder = commonFolder(items.map((item) => item.key));
    const title = folder ? undefined : drives.value?.find((drive) => drive.name === bucket)?.title;
    const json = {
      bucket,
      prefix: folder,
      names: items.map((item) => item.key.slice(folder.length)),
      title: items.length === 1 ? undefined : title,
    };
    const planned = await ask("/v1/archives", { method: "POST", json });
    if (planned.bytes > LARGE_BYTES && !(await sure(bucket, items, planned.bytes))) return;
    const zone = Intl.DateTimeFormat().resolvedOptions().timeZone ?? "";
    save(`${home.value}${planned.path}&zone=${encodeURIComponent(zone)}`);
    toast(`${counted(planned.objects, "file")}, ${size(planned.length)}, as one zip file`);
  } catch (error) {
    fail(error);
  }
}

/** Lets the browser download an address. It does so in a hidden frame, so that an error does not replace the page.
 * @param {string} url */
function save(url) {
  const frame = h("iframe", { hidden: true, title: "Download", src: url });
  // The frame fires `load` only if the answer is a page, which is an error: a download leaves the frame empty.
  frame.addEventListener("load", async () => fail(new Error(await refusal(url))), { once: true });
  document.body.append(frame);
  setTimeout(() => frame.remove(), BEGINS_MS);
}

/** Why an address is not downloaded. The page cannot read that in the frame, so it asks again. @param {string} url */
async function refusal(url) {
  const stop = new AbortController();
  const signal = AbortSignal.any([stop.signal, AbortSignal.timeout(BEGINS_MS)]);
  const told = await fetch(url, { signal }).then((answer) => (answer.ok ? null : answer.json())).catch(() => null);
  stop.abort();
  return told?.error?.code === "CustomerKeyNeeded" ? NEEDS_KEY : "The download could not begin. Try again.";
}

/** Asks before a large download, and offers commands that go on through another peer if one stops.
 * @param {string} bucket @param {Item[]} items @param {number} bytes */
const sure = (bucket, items, bytes) =>
  dialog(
    `Download ${size(bytes)} as one file?`,
    [
      h("p", {}, "After an interruption, a zip file must be downloaded again. These commands go on by themselves:"),
      copyable("", commands(bucket, items)),
    ],
    () => true,
    { does: "Download anyway", wide: true },
  );
