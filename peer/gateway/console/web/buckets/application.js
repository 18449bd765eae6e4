/** The access key for a new bucket, with all that an S3 client needs. */

import { h } from "../core/dom.js";
import { ask, at, query } from "../link/api.js";
import { home, members } from "../link/members.js";
import { copyable, dialog, SHOWN_ONCE } from "../ui/dialog.js";
import { fail } from "../ui/toast.js";
import { authority } from "../you/connect.js";
import { saveButton } from "../you/save.js";

const REGION = "us-east-1";

/** Makes the key, and shows it once. @param {string} bucket @param {string} tenant The bucket's, if not the reader's. */
export async function giveKey(bucket, tenant) {
  const ca = await authority();
  let made;
  try {
    made = await ask(at(bucket, "keys") + (tenant && query({ tenant })), { method: "POST" });
  } catch (error) {
    const { code, message } = /** @type {Error & {code?: string}} */ (error);
    const why = code === "NoSuchPath" ? "This server has to be upgraded first." : message;
    return fail(new Error(`The bucket ${bucket} is made, but no key is. ${why}`));
  }
  const { access_key, secret_key, user, earlier } = made;
  const endpoint = members.value.find((one) => one.url === home.value)?.s3_url;
  const file = { endpoint, region: REGION, bucket, access_key, secret_key, path_style: true, user };
  const note = (/** @type {string} */ text) => h("p", { class: "soft" }, text);
  await dialog(
    `The key for ${bucket}`,
    [
      h("p", {}, "The secret is shown only now. Copy or save it."),
      endpoint ? copyable("Endpoint", endpoint) : note("Ask an operator for the address of S3."),
      copyable("Region", REGION),
      copyable("Bucket", bucket),
      copyable("Access key", access_key),
      copyable("Secret", secret_key),
      h("p", {}, saveButton(`${bucket}.json`, `${JSON.stringify(file, null, 2)}\n`)),
      ca ? h("p", {}, "The application has to trust this certificate: ", saveButton("ca.pem", ca)) : "",
      note(`If the application asks, choose path-style addressing. The key belongs to the user ${user}.`),
      earlier.length ? h("p", {}, `Keys for an earlier bucket of this name open it, too: ${earlier.join(", ")}.`) : "",
    ],
    () => true,
    { does: "I have it", wide: true, ...SHOWN_ONCE },
  );
}
