/** Recent: the newest files of all drives, and of what is shared with the user. */

import { h } from "../core/dom.js";
import { drives } from "./drives/drives.js";
import { entryOf, folderAround } from "./listing/names.js";
import { survey } from "./listing/survey.js";
import { hitList, MAX_HITS, objectsOf, stored, withShares } from "./search/across.js";

export function recent() {
  const { found, busy, state } = survey((notes) => withShares(drives.value ?? [], notes), (notes) => {
    /** @type {import("./search/across.js").Hit[]} */
    let newest = [];
    return {
      async *read(source, ended) {
        for await (const objects of objectsOf(source, ended, notes)) {
          const files = objects.filter((one) => !one.key.endsWith("/"));
          const hits = files.map((one) => ({ ...entryOf(one, folderAround(one.key)), source }));
          newest = [...newest, ...hits].sort((a, b) => stored(b) - stored(a)).slice(0, MAX_HITS);
          yield objects.length;
        }
      },
      found: () => newest,
    };
  });
  return h(
    "section",
    { class: "table-page" },
    state,
    h("p", { class: "none soft", hidden: () => busy.value || Boolean(found.value?.length) }, "Nothing is stored yet."),
    hitList(found),
  );
}
