/** The owner's side of links that receive files: guests send files into a folder, and see nothing of it. */

import { size } from "../../core/format.js";
import { signal } from "../../core/signal.js";
import { bytesIn, understood } from "../../core/typed.js";
import { field } from "../../ui/dialog.js";

/** The field for the size of a new link, and a function that returns its bytes. */
export function room() {
  const typed = signal("2 GiB");
  const hint = () => `${understood(typed.value)} It is for all files together, which count towards your storage.`;
  return {
    field: field("Size", typed, { required: true, autocomplete: "off" }, hint),
    bytes() {
      const bytes = bytesIn(typed.value);
      if (!bytes) throw new Error(`The link needs a size. ${understood(typed.value)}`);
      if (bytes > 1e15) throw new Error("A link can receive 1 PB at most.");
      return bytes;
    },
  };
}

/** "1.2 MiB of 2.0 GiB received". @param {import("./reach.js").Link} link */
export const arrived = ({ receive = 0, received = 0 }) => `${size(received)} of ${size(receive)} received`;
