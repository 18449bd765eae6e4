/** The owner's side of links that receive files: guests send files into a folder, and see nothing of it. */

import { size } from "../../core/format.js";
import { signal } from "../../core/signal.js";
import { field } from "../../ui/dialog.js";

const GIB = 2 ** 30;

/** The field for the size of a new link, and a function that returns its bytes. */
export function room() {
  const gigabytes = signal("2");
  const bounds = { type: "number", inputmode: "decimal", min: 0.001, max: 1e6, step: "any", required: true };
  return {
    field: field("Size in GiB", gigabytes, bounds, "For all files together. They count towards your storage."),
    bytes: () => Math.round(Number(gigabytes.value) * GIB),
  };
}

/** "1.2 MiB of 2.0 GiB received". @param {import("./reach.js").Link} link */
export const arrived = ({ receive = 0, received = 0 }) => `${size(received)} of ${size(receive)} received`;
