/** Connects a phone app or file manager to a drive, by WebDAV. */

import { h, show } from "../core/dom.js";
import { signal } from "../core/signal.js";
import { drives } from "../drive/drives/drives.js";
import { loadDrives } from "../drive/drives/load.js";
import { makeFirst } from "../drive/drives/make.js";
import { reachOf } from "../drive/sharing/reach.js";
import { ask, request } from "../link/api.js";
import { home } from "../link/members.js";
import { copyable, dialog, field, SHOWN_ONCE } from "../ui/dialog.js";
import { choice } from "./choice.js";

/** @typedef {{name: string, title?: string, folders?: string[]}} Drive */

/** The certificate of the cluster's own authority; "" if it has none. */
export const authority = () =>
  home.value.startsWith("https:")
    ? request("/ca.pem").then(
      (answer) => answer.text(),
      () => "",
    )
    : Promise.resolve("");

const note = (/** @type {string} */ text) => h("p", { class: "soft" }, text);

/** The paths and names of a drive, or of those of its folders that a policy allows.
 * @param {Drive} drive @returns {[string, string][]} */
const placesIn = ({ name, title, folders }) =>
  (folders?.length ? folders : [""]).map((folder) => [
    `/dav/${name}/${folder.split("/").map(encodeURIComponent).join("/")}`,
    `${title || name}${folder && ` / ${folder}`}`,
  ]);

/** Never offer `ca.pem` for a device: whoever has a data disk could then impersonate any site to it. */
const aboutOwnCertificate = () => [
  note(
    "This server has no public certificate. If the app offers to trust this one server's certificate, accept that. " +
      "If it refuses the server, open this page in the device's browser, and press Upload.",
  ),
  note(
    "Do not install a certificate on the device, or switch its checks off. All apps work once an operator gets a free " +
      "public certificate: see “Let's Encrypt” in the manual's page on security.",
  ),
];

/** What a file manager or app asks for. @param {any} key @param {Drive[]} all The drives of the key's user.
 * @param {boolean} hasOwnAuthority */
export function forDevice(key, all, hasOwnAuthority) {
  const only = key.grants?.[0]?.bucket;
  const places = all.filter((drive) => !only || drive.name === only).flatMap(placesIn);
  const path = signal(places[0]?.[0] ?? "/dav/");
  const { origin, hostname, port, protocol } = location;
  const server = `server ${hostname}, port ${port || (protocol === "https:" ? 443 : 80)}`;
  if (!only) places.push(["/dav/", "All, for a file manager"]);
  return [
    !all.length && note("There is no drive yet. An app can store files only at the address of a drive."),
    places.length > 1 && choice("Drive", path, places),
    show(h("div"), () => copyable("Address", origin + path.value)),
    copyable("Name", key.access_key),
    copyable("Password", key.secret_key),
    h("p", { class: "soft" }, () => `If the app asks for parts: ${server}, path ${path.value}`),
    reachOf(origin) === "on this computer" &&
    note(`A phone cannot reach ${hostname}. Put the server's address in your network in its place.`),
    !isSecureContext &&
    note("Without https, others on the network can read this password, and some devices refuse to connect."),
    ...(hasOwnAuthority ? aboutOwnCertificate() : []),
  ];
}

/** Makes a key for one drive, and shows it. @param {string} [bucket] By default the first drive, made if need be. */
export async function connect(bucket) {
  const label = signal("Phone");
  const hint = `It gets a key to read and change the files of ${bucket ? "this drive" : "a new drive, “My files”"}.`;
  const create = async () => {
    bucket ??= (await makeFirst()).name;
    await loadDrives();
    const grants = [{ bucket, prefix: "", read: true, write: true }];
    return await ask("/v1/keys", { method: "POST", json: { label: label.value.trim(), grants } });
  };
  const device = field("Device", label, { autofocus: true, maxlength: 100, autocomplete: "off" }, hint);
  const key = await dialog("Connect a phone or app", [device], create, { does: "Continue" });
  if (!key) return;
  const ca = await authority();
  const content = [
    h("p", {}, "Choose WebDAV in the app, and enter these. The password is shown only now."),
    ...forDevice(key, drives.value ?? [], ca !== ""),
    note("To disconnect the device, revoke its key under “Access keys” in your account."),
  ];
  await dialog("Enter this in the app", content, () => true, { does: "I have it", wide: true, ...SHOWN_ONCE });
}
