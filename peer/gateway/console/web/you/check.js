/** Asks the peers whether an access key may do something, and why. */

import { h, show } from "../core/dom.js";
import { signal } from "../core/signal.js";
import { drives } from "../drive/drives/drives.js";
import { ask } from "../link/api.js";
import { sentence } from "../link/words.js";
import { dialog, field } from "../ui/dialog.js";
import { PLAIN } from "../ui/fields.js";

const ACTIONS = {
  "s3:GetObject": "Read a file",
  "s3:PutObject": "Store a file",
  "s3:DeleteObject": "Delete a file",
  "s3:DeleteObjectVersion": "Delete a version forever",
  "s3:ListBucket": "List a folder",
  "s3:PutBucketPolicy": "Change who may use the bucket",
  "s3:DeleteBucket": "Delete the bucket",
};

/** @param {{access_key: string, label: string}} one */
export function check({ access_key, label }) {
  const [action, place] = [signal("s3:GetObject"), signal(drives.value?.[0] ? `${drives.value[0].name}/` : "")];
  const asked = () => `${action.value} ${place.value}`;
  const answer = signal(/** @type {{to: string, allowed: boolean, reason: string} | null} */ (null));
  const run = async () => {
    const [to, [bucket, ...key]] = [asked(), place.value.trimStart().replace(/^s3:\/\//, "").split("/")];
    const json = { action: action.value.trim(), bucket: bucket?.trim(), key: key.join("/") };
    answer.value = null;
    const told = await ask(`/v1/keys/${encodeURIComponent(access_key)}/check`, { method: "POST", json });
    answer.value = { ...told, to };
  };
  const outcome = () => {
    const now = answer.value;
    if (now?.to !== asked()) return h("p", { class: "outcome idle" }, "Nothing is read or changed.");
    const look = now.allowed ? "outcome" : "outcome grave";
    return h("div", { class: look }, h("b", {}, now.allowed ? "Allowed" : "Refused"), h("p", {}, sentence(now.reason)));
  };
  const offered = Object.entries(ACTIONS).map(([value, name]) => h("option", { value }, name));
  return dialog(
    `Check “${label || access_key}”`,
    [
      field("Action", action, { ...PLAIN, required: true, list: "actions" }),
      h("datalist", { id: "actions" }, ...offered),
      field("Bucket and key", place, { ...PLAIN, required: true }, "Like photos/2026/beach.jpg, or a bucket alone."),
      show(h("div", { role: "status" }), outcome),
    ],
    run,
    { does: "Check", stays: true },
  );
}
