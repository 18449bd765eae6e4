/** Explains an upload that was refused because its share has ended or changed. */

import {
  editShareAt,
  formerShareAt,
  isForeign,
  loadReceived,
  nameOfShare,
  noLonger,
  onlyView,
  received,
  shareAt,
} from "../drive/drives/received.js";

/** Why the user can no longer store this in another's drive; "" if a share still allows it.
 * @param {string} bucket @param {string} key */
function whyNotEditable(bucket, key) {
  const [share, former] = [shareAt(bucket, key), formerShareAt(bucket, key)];
  if (!former || editShareAt(bucket, key)) return "";
  if (share) return onlyView(share);
  const moved = received.value.some((one) => one.id === former.id);
  return moved ? `“${nameOfShare(former)}” was renamed or moved.` : `${noLonger(former)}.`;
}

/** @param {import("./queue.js").Row} row */
export async function explain(row) {
  const why = row.why.value;
  if (!why || !isForeign(row.bucket)) return;
  row.why.value = "Finding out why…";
  await loadReceived();
  row.why.value = whyNotEditable(row.bucket, row.prefix + row.name) || why;
}
