/** The dialog that adds a backup. The private key is made here, and leaves the page only as a file. */

import { h } from "../../core/dom.js";
import { DAY_MS } from "../../core/format.js";
import { scope, signal } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { states } from "../../link/events.js";
import { dialog, field } from "../../ui/dialog.js";
import { group, oneOf, only, pair, PLAIN, tick } from "../../ui/fields.js";
import { choice } from "../../you/choice.js";
import { saveButton } from "../../you/save.js";
import { passwordField } from "../../you/secret.js";
import { keyFile } from "./backup-restore.js";

const NAME = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;
const PRIVATE = /AGE-SECRET-KEY-|PRIVATE KEY/i;
const KEY_FILE_BYTES = 4096;
const DAYS_MOST = 36_500;

/** The fields for where the backup goes. `json` gives their part of the request, or throws what is wrong. */
function target() {
  const nodes = /** @type {{zone: string}[]} */ (states.value.cluster?.nodes ?? []);
  const machines = [...new Set(nodes.map((one) => one.zone))].sort();
  const [kind, machine, folder] = [signal("folder"), signal(machines[0] ?? ""), signal("")];
  const [address, access, secret, region, local] = [signal(""), signal(""), signal(""), signal(""), signal(false)];
  const form = [
    oneOf("Where", kind, [["folder", "A folder on a machine, such as a USB disk"], ["store", "An S3 store"]]),
    only(
      () => kind.value === "folder",
      pair(
        choice("Machine", machine, machines.map((one) => [one, one])),
        field("Folder", folder, { ...PLAIN, placeholder: "/mnt/usb/atoll" }),
      ),
      h("small", { class: "soft" }, "Create it first: empty, on a disk of its own, and owned by the peers' user."),
    ),
    only(
      () => kind.value === "store",
      field(
        "Address",
        address,
        { ...PLAIN, placeholder: "https://HOST/BUCKET" },
        "An empty bucket or prefix. A restore needs this address and these keys, so keep them.",
      ),
      field("Access key", access, PLAIN),
      passwordField("Secret key", secret, { required: false, autocomplete: "new-password" }),
      field("Region", region, { ...PLAIN, placeholder: "only if the store needs one" }),
      tick("Local: the store runs on a machine of this cluster", local),
    ),
  ];
  const json = () => {
    if (kind.value === "folder") {
      if (!folder.value.trim().startsWith("/")) throw new Error("Give the folder's whole path, beginning with /.");
      return { to: `${machine.value}:${folder.value.trim()}` };
    }
    if (!/^https?:\/\//i.test(address.value.trim())) throw new Error("Give the address as https://HOST/BUCKET.");
    const credentials = { access_key: access.value.trim(), secret_key: secret.value.trim() };
    if (!credentials.access_key || !credentials.secret_key) throw new Error("Give the access key and the secret key.");
    return {
      to: address.value.trim(),
      credentials: { ...credentials, region: region.value.trim() || undefined },
      local: local.value,
    };
  };
  return { form, json };
}

/** The fields for the key. A new one counts as saved once the page has read it back from a file, because browsers do not
 * tell whether a download was kept, and some hold back those of pages without TLS.
 * @param {{identity: string, recipient: string}} made */
function key({ identity, recipient }) {
  const [kind, own, saved] = [signal("new"), signal(""), signal(/** @type {boolean | null} */ (null))];
  const file = keyFile(recipient);
  const compare = async (/** @type {Event} */ event) => {
    const chosen = /** @type {HTMLInputElement} */ (event.target).files?.[0];
    const text = await chosen?.slice(0, KEY_FILE_BYTES).text().catch(() => "");
    saved.value = text === undefined ? null : text.split(/\r?\n/).includes(identity);
  };
  const verdict = () => {
    if (saved.value === null) return "The file is read in this browser, and not sent.";
    return saved.value ? "The key is saved." : `That is not this key. Choose ${file}.`;
  };
  const save = saveButton(file, `# The key of an Atoll backup.\n# public key: ${recipient}\n${identity}\n`);
  save.autofocus = false;
  const form = [
    oneOf("Encryption", kind, [["new", "Make a new key"], ["own", "Use a key of age that I have"]]),
    only(
      () => kind.value === "new",
      h(
        "p",
        { class: "notice-line" },
        h("b", {}, "Without this key, nothing can be restored."),
        " The cluster never gets it. Keep it outside the cluster: in a password manager, or on a USB stick.",
      ),
      group("1. Save the key", [save]),
      h(
        "label",
        { class: "field" },
        h("span", {}, "2. Choose the saved file"),
        h("input", { type: "file", onchange: compare }),
        h("small", { role: "status", class: () => (saved.value === false ? "wrong" : "") }, verdict),
      ),
    ),
    only(() => kind.value === "own", field("Public key", own, PLAIN, "age-keygen -y FILE prints it: age1…")),
  ];
  const json = () => ({ encrypt_to: kind.value === "new" ? recipient : own.value.trim() });
  return { form, json, ready: () => (kind.value === "new" ? saved.value === true : Boolean(own.value.trim())) };
}

/** Resolves to the new backup; undefined if the dialog was closed. @param {string[]} taken The names in use. */
export async function addBackup(taken) {
  const { ageKey } = await import("../../core/age.js");
  const [name, days] = [signal(""), signal("")];
  const [done, end] = scope(() => {
    const [where, cipher] = [target(), key(ageKey())];
    const add = () => {
      const wanted = name.value.trim();
      if (!NAME.test(wanted)) throw new Error("A name has up to 63 lower-case letters, digits and dashes.");
      // The route would change that backup.
      if (taken.includes(wanted)) throw new Error(`There is a backup ${wanted} already. Choose another name.`);
      const json = { ...where.json(), ...cipher.json(), keep_s: Number(days.value) * DAY_MS / 1000 || undefined };
      if (PRIVATE.test(JSON.stringify(json))) {
        throw new Error("That is a private key, so nothing was sent. Give the public one, which begins with age1.");
      }
      return ask(`/v1/backups/${wanted}`, { method: "PUT", json });
    };
    const form = h(
      "div",
      { class: "setting-form" },
      pair(
        field("Name", name, { ...PLAIN, required: true, autofocus: true, placeholder: "usb" }),
        field("Days to keep old data", days, { type: "number", min: 1, max: DAYS_MOST, placeholder: "30" }),
      ),
      ...where.form,
      ...cipher.form,
    );
    return dialog("Add a backup", [form], add, { does: "Add", wide: true, ready: cipher.ready });
  });
  return done.finally(end);
}
