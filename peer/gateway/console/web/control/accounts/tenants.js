/** Tenants, which own drives: their list, and what can be done with each. */

import { h } from "../../core/dom.js";
import { count, size, when } from "../../core/format.js";
import { go } from "../../core/route.js";
import { signal } from "../../core/signal.js";
import { bytesIn, understood } from "../../core/typed.js";
import { ask, user as me } from "../../link/api.js";
import { dialog, field } from "../../ui/dialog.js";
import { menuButton } from "../../ui/menu-button.js";
import { fail, toast } from "../../ui/toast.js";
import { paged, setQuota, stateOf, table } from "./accounts.js";

/** @typedef {import("./accounts.js").One} One */

async function newTenant() {
  const [name, space] = [signal(""), signal("")];
  return dialog(
    "New tenant",
    [
      h("p", {}, "Its users share its drives."),
      field("Name", name, { required: true, autofocus: true, autocomplete: "off", autocapitalize: "none" }),
      field("Space", space, { placeholder: "no limit", autocomplete: "off" }, () => understood(space.value)),
    ],
    () =>
      ask("/v1/tenants", {
        method: "POST",
        json: { name: name.value.trim(), limits: { bytes: bytesIn(space.value) } },
      }),
    { does: "Create", ready: () => bytesIn(space.value) !== null },
  );
}

/** @param {() => void} changed */
export function tenants(changed) {
  const list = paged("/v1/tenants", "tenants");
  const held = signal(/** @type {Map<string, One>} */ (new Map()));
  ask("/v1/usage?all=true&limit=1").then(
    (told) => (held.value = new Map(told.tenants.map((/** @type {One} */ one) => [one.name, one]))),
    () => {},
  );
  const acts = (/** @type {One} */ one) => {
    const path = `/v1/tenants/${encodeURIComponent(one.name)}`;
    const put = (/** @type {One | null} */ now) => {
      list.put(one.name, now);
      changed();
    };
    const quota = async () => {
      const now = await setQuota("tenant", one, held.value.get(one.name));
      if (now) put(now);
    };
    const turn = async (/** @type {string} */ state) => put(await ask(path, { method: "PATCH", json: { state } }));
    const disable = () =>
      dialog(
        `Disable ${one.name}?`,
        [h(
          "p",
          {},
          "Its users' sessions, keys, links and shares stop working until you enable it again. Its drives stay.",
        )],
        () => turn("disabled").then(() => true),
        { does: "Disable", danger: true },
      );
    const remove = async () => {
      const done = await dialog(
        `Delete ${one.name}?`,
        [h("p", {}, "Only a tenant without users and drives can be deleted.")],
        () => ask(path, { method: "DELETE" }).then(() => true),
        { does: "Delete", danger: true },
      );
      if (done) put(null);
    };
    const all = /** @type {[string, import("../../core/icons.js").IconName, () => Promise<unknown>, boolean?][]} */ ([
      ["Quota…", "drive", quota],
      ["Policies and groups", "lock", () => Promise.resolve(go("~control", "people", "policies", one.name))],
      ...(one.name === "operators" || one.name === me.value?.tenant ? [] : [
        one.state === "disabled" ? ["Enable again", "check", () => turn("active")] : ["Disable…", "close", disable],
        ["Delete…", "bin", remove, true],
      ]),
    ]);
    return all.map(([name, drawn, run, danger]) => ({ name, icon: drawn, danger, run: () => void run().catch(fail) }));
  };
  const row = (/** @type {One} */ one) => {
    const used = () => held.value.get(one.name);
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, one.name),
      h("td", {}, stateOf(one)),
      h("td", { class: "wide number" }, () => (used() ? count(used()?.objects) : "")),
      h(
        "td",
        { class: "number" },
        () => `${size(used()?.bytes ?? 0)}${one.limits.bytes ? ` of ${size(one.limits.bytes)}` : ""}`,
      ),
      h("td", { class: "wide soft number" }, Date.parse(one.created) > 0 ? when(Date.parse(one.created)) : ""),
      h("td", { class: "number" }, menuButton(`What to do with ${one.name}`, () => acts(one))),
    );
  };
  const heads = [["Tenant", ""], ["", ""], ["Objects", "wide number"], ["Used", "number"], ["Since", "wide number"], [
    "",
    "",
  ]];
  const make = async () => {
    const made = await newTenant();
    if (!made) return;
    toast(`The tenant ${made.name} is created`);
    changed();
    await list.load();
  };
  return { list, make, name: "New tenant", hint: "Find by name", table: table(list, "tenant", heads, row) };
}
