/** The dialog in which a setting is changed: a form, what it will do, and the command that does the same. */

import { h, show } from "../core/dom.js";
import { derived, scope, signal } from "../core/signal.js";
import { ask, at } from "../link/api.js";
import { copyable, dialog } from "../ui/dialog.js";
import { tick } from "../ui/fields.js";
import { toast } from "../ui/toast.js";
import { same } from "./plan.js";

/** @typedef {import("../core/dom.js").Child} Child */
/** @typedef {import("./known.js").Known} Known */
/** @typedef {import("./plan.js").Plan} Plan */
/** @typedef {import("./plan.js").Change} Change */
/** The bucket that is shown. `reload` reads all of it again.
 * @typedef {{known: import("../core/signal.js").Signal<Known>, reload: () => Promise<void>}} Shown */
/** `also`: a further sentence, which takes time to find out. `below`: shown after the sentences.
 * @typedef {{title: string, form: Child[], does?: string | (() => string), danger?: boolean, also?: () => string, below?: Child}} Look */

const NO_MASTER =
  "Nothing was changed: the server has no master key. Ask an operator to start it with --encryption-key-file.";

/** Shows a form, and below it what `plan` makes of it. Resolves to what `run` returned; undefined if it was closed.
 * @template T @param {Look} look @param {() => Plan} plan @param {(change: Change) => Promise<T>} run */
export async function planned({ title, form, does = "Save", danger = false, also = () => "", below }, plan, run) {
  const [done, end] = scope(() => {
    const now = derived(plan);
    const change = () => ("wrong" in now.value ? null : now.value);
    const agreed = signal(false);
    const grave = () => Boolean(change()?.grave);
    const words = () =>
      ("wrong" in now.value ? [now.value.wrong] : [...now.value.says, also()]).filter(Boolean).map((one) =>
        h("p", {}, one)
      );
    const look = () => `outcome ${grave() ? "grave" : change() ? "" : "idle"}`;
    const command = derived(() => change()?.command ?? "");
    return dialog(
      title,
      [
        h("div", { class: "setting-form", hidden: !form.length }, ...form),
        show(h("div", { class: look, role: "status" }), words),
        below,
        h("div", { hidden: () => !grave() }, tick("I understand that this cannot be undone", agreed)),
        show(
          h("div", { class: "same", hidden: () => !command.value }),
          () => copyable("The same in a shell", command.value),
        ),
      ],
      () => run(/** @type {Change} */ (change())),
      { does, danger, wide: true, ready: () => Boolean(change()) && (agreed.value || !grave()) },
    );
  });
  return await done.finally(end);
}

/** Changes the setting `name`. Just before that the bucket is read again, and if the plan is no longer the one that
 * the user has read, nothing is sent: so what other clients have set meanwhile is not overwritten unseen.
 * @param {Shown} shown @param {string} name @param {Look} look @param {(known: Known) => Plan} plan */
export async function change({ known, reload }, name, look, plan) {
  const done = await planned(look, () => plan(known.value), async (read) => {
    await reload();
    const { bucket, unread } = known.value;
    if (unread[name]) throw new Error(unread[name]);
    if (!same(read, plan(known.value))) {
      throw new Error("The bucket was changed meanwhile, so nothing was saved. Read again what this will do.");
    }
    try {
      for (const [called, json] of Object.entries(read.settings ?? { [name]: read.json })) {
        await ask(at(bucket.name, called), json ? { method: "PUT", json } : { method: "DELETE" }).catch((error) => {
          throw error.code === "EncryptionKeyMissing" ? new Error(NO_MASTER) : error;
        });
      }
    } finally {
      await reload().catch(() => {});
    }
    return true;
  });
  if (done) toast("The setting is saved");
}
