/** The rows and forms for a bucket's title, quota and tags. */

import { h, show } from "../core/dom.js";
import { listed } from "../core/format.js";
import { icon } from "../core/icons.js";
import { signal } from "../core/signal.js";
import { quotaOf, setQuota } from "../control/accounts/accounts.js";
import { ask, at, user } from "../link/api.js";
import { field } from "../ui/dialog.js";
import { PLAIN } from "../ui/fields.js";
import { change, planned } from "./change.js";
import { atoll, NOTHING, same, setting } from "./plan.js";

/** @typedef {import("./change.js").Shown} Shown */

/** @param {Shown} shown */
async function editTitle({ known, reload }) {
  const { name, title: before = "" } = known.value.bucket;
  const text = signal(before);
  const form = [field("Title", text, { autofocus: true, maxlength: 100, autocomplete: "off", placeholder: name })];
  const plan = () => {
    const title = text.value.trim();
    const says = [`This page calls the drive “${title || name}”. Other programs still use the name ${name}.`];
    return title === before ? NOTHING : { says, json: { title }, command: atoll("set", name, "--title", title) };
  };
  if (await planned({ title: "Title", form }, plan, ({ json }) => ask(at(name), { method: "PATCH", json }))) {
    await reload();
  }
}

/** @param {Shown} shown */
async function editQuota({ known, reload }) {
  const { bucket } = known.value;
  if (await setQuota("bucket", bucket, bucket.held)) await reload();
}

/** @param {Shown} shown */
function editTags(shown) {
  /** @type {[string, string][]} */
  const before = Object.entries(shown.known.value.set.tagging?.tags ?? {});
  const line = (name = "", value = "") => ({ name: signal(name), value: signal(value) });
  const lines = signal(before.length ? before.map((one) => line(...one)) : [line()]);
  const focus = () => queueMicrotask(() => [...list.querySelectorAll("input")].at(-2)?.focus());
  const row = (/** @type {ReturnType<typeof line>} */ one) =>
    h(
      "div",
      { class: "tag-line" },
      field("Name", one.name, PLAIN),
      field("Value", one.value, PLAIN),
      h("button", {
        type: "button",
        class: "bare only-icon",
        "aria-label": () => `Remove the tag ${one.name.value}`,
        onclick: () => (lines.value = lines.value.filter((other) => other !== one), focus()),
      }, icon("close")),
    );
  const list = show(h("div", { class: "tag-lines" }), () => lines.value.map(row));
  const add = () => (lines.value = [...lines.value, line()], focus());
  const form = [list, h("p", {}, h("button", { type: "button", onclick: add }, icon("plus"), "Add a tag"))];
  return change(shown, "tagging", { title: "Tags", form }, ({ bucket, set }) => {
    const given = lines.value.filter((one) => one.name.value || one.value.value);
    const typed = new Map(given.map((one) => [one.name.value, one.value.value]));
    if (typed.has("") || typed.size < given.length) return { wrong: "Give each tag a name of its own." };
    // Only the differences are applied, so that tags of other clients stay.
    const [opened, tags] = [new Map(before), new Map(Object.entries(set.tagging?.tags ?? {}))];
    const gone = [...opened.keys()].filter((name) => !typed.has(name) && tags.delete(name));
    const changed = [...typed].filter(([name, value]) => opened.get(name) !== value && tags.set(name, value));
    const json = tags.size ? { tags: Object.fromEntries(tags) } : null;
    if (same(json?.tags ?? {}, set.tagging?.tags ?? {})) return NOTHING;
    const says = [
      changed.length ? `The bucket gets ${listed(changed.map((one) => one.join("=")))}.` : "",
      gone.length ? `It loses ${listed(gone)}.` : "",
      "Tags are notes for people and programs. The files do not get them.",
    ];
    return { says, json, command: setting(json, "setting", bucket.name, "tagging") };
  });
}

/** @type {import("./one.js").Row[]} */
export const GENERAL = [
  {
    title: "Title",
    settings: ["title"],
    listed: true,
    state: ({ bucket }) => bucket.title || "None. The drive is shown by its bucket's name.",
    edit: editTitle,
  },
  {
    title: "Quota",
    settings: ["limits"],
    listed: true,
    operators: true,
    state: ({ bucket }) =>
      `${quotaOf(bucket.limits) || "None of its own"}.${user.value?.operator ? "" : " Operators set quotas."}`,
    edit: editQuota,
  },
  {
    title: "Tags",
    settings: ["tagging"],
    state: ({ set }) => Object.entries(set.tagging?.tags ?? {}).map((one) => one.join("=")).join(", ") || "None.",
    edit: editTags,
  },
];
