/** Checks that a copy fits into the quotas, before its first file is copied. */

import { count, counted, size } from "../../core/format.js";
import { ask, Problem } from "../../link/api.js";
import { progress } from "../../ui/progress.js";
import { underWay } from "../../upload/queue.js";
import { roomIn } from "../../upload/room.js";
import { isForeign } from "../drives/received.js";
import { everything } from "../listing/listing.js";

/** @typedef {import("../listing/names.js").Entry} Entry */

/** Counts what is in these files and folders. `objects` includes empty folders.
 * @param {string} bucket @param {Entry[]} entries */
export const measure = (bucket, entries) =>
  progress("Counting the files", async (tell, ended) => {
    const sum = { bytes: 0, objects: 0, files: 0 };
    for (const entry of entries) {
      for await (const page of entry.folder ? everything(bucket, entry.key, ended) : [[entry]]) {
        for (const object of page) {
          sum.bytes += object.size;
          sum.objects += 1;
          if (!object.key.endsWith("/")) sum.files += 1;
        }
        tell(sum.files, 0);
      }
    }
    return sum;
  }, "Nothing was copied");

/** Throws if so much does not fit into a drive. Where the room is not known, as in another's drive, the peers decide.
 * @param {string} bucket @param {{bytes: number, objects: number}} needed */
export async function checkRoom(bucket, { bytes, objects }) {
  const usage = !isForeign(bucket) && await ask("/v1/usage").catch(() => null);
  if (!usage) return;
  const room = roomIn(usage, bucket, underWay(bucket));
  if (bytes <= room.bytes && objects <= room.files) return;
  const why = bytes > room.bytes
    ? `The copy needs ${size(bytes)}, and ${size(room.bytes)} of ${room.of} are left.`
    : `The copy has ${counted(objects, "object")}, and ${room.of} has room for ${count(room.files)} more.`;
  throw new Problem(`Nothing was copied. ${why}`, "QuotaExceeded", 403);
}
