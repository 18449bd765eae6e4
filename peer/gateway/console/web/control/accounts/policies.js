/** The policies and groups of a tenant, and which of them a user has. */

import { h, show } from "../../core/dom.js";
import { counted, listed } from "../../core/format.js";
import { go, to } from "../../core/route.js";
import { signal } from "../../core/signal.js";
import { ask, query } from "../../link/api.js";
import { allOf, BUILT_IN } from "../../link/policies.js";
import { dialog, field } from "../../ui/dialog.js";
import { area, only, PLAIN, someOf, tick } from "../../ui/fields.js";
import { menuButton } from "../../ui/menu-button.js";
import { fail, toast } from "../../ui/toast.js";
import { waiting } from "../../ui/waiting.js";
import { choice } from "../../you/choice.js";
import { lineAt, summary } from "./statements.js";

/** @typedef {import("../../link/policies.js").Policy} Policy */
/** @typedef {import("../../link/policies.js").Group} Group */
/** @typedef {import("../../core/dom.js").Child} Child */

const EXAMPLE = JSON.stringify(
  {
    Version: "2012-10-17",
    Statement: [{ Effect: "Allow", Action: "s3:GetObject", Resource: "arn:aws:s3:::BUCKET/*" }],
  },
  null,
  2,
);
const HOLDS = "A change holds everywhere within 5 seconds.";

/** @param {string} kind @param {string} tenant @param {string} name */
const pathOf = (kind, tenant, name) => `/v1/${kind}/${encodeURIComponent(name)}${query({ tenant })}`;
const form = (/** @type {Child[]} */ ...fields) => h("div", { class: "setting-form" }, ...fields);
const named = (/** @type {{name: string}[]} */ all) => all.map(({ name }) => [name]);

/** The route replaces what has the name, so a new one must not take it.
 * @param {"policies" | "groups"} kind @param {string} tenant @param {string} name */
async function checkFree(kind, tenant, name) {
  if ((await allOf(kind, tenant)).some((one) => one.name === name)) {
    throw new Error(`The name “${name}” is taken. Choose another one.`);
  }
}

/** Makes a policy from `text`, or changes `old`. The line that a refusal names is selected.
 * @param {string} tenant @param {string} begun @param {Policy} [old] */
function editPolicy(tenant, begun, old) {
  const [name, text] = [signal(old?.name ?? ""), signal(begun)];
  const hint = `\${aws:username} stands for the user's name. ${HOLDS}`;
  const json = area("Policy in the JSON of IAM", text, { rows: 14, class: "json", autofocus: Boolean(old) }, hint);
  const save = async () => {
    if (!old) await checkFree("policies", tenant, name.value.trim());
    const path = pathOf("policies", tenant, name.value.trim());
    const { warning } = await ask(path, { method: "PUT", json: { policy: text.value } }).catch((error) => {
      const [box, line] = [json.querySelector("textarea"), lineAt(text.value, error.message)];
      if (box && line) {
        box.focus();
        box.setSelectionRange(line.from, line.to);
        box.scrollTop = line.share * box.scrollHeight - box.clientHeight / 2;
      }
      throw error;
    });
    const said = `The policy ${name.value.trim()} is saved`;
    return warning ? { warning: `${said}, but ${warning}` } : said;
  };
  return dialog(
    `${old ? `Policy ${old.name}` : "New policy"} in tenant ${tenant}`,
    [form(old ? "" : field("Name", name, { ...PLAIN, required: true, autofocus: true }), json)],
    save,
    { does: old ? "Save" : "Create", wide: true, ready: () => Boolean(name.value.trim()) },
  );
}

/** A text that was stored in one line gets one for each field. @param {Policy} one */
const readable = ({ policy }) =>
  policy.trim().includes("\n") ? policy : JSON.stringify(JSON.parse(policy.trim()), null, 2);

/** @param {Policy} one */
async function viewPolicy(one) {
  const text = area("Policy in the JSON of IAM", signal(readable(one)), { rows: 14, class: "json", readonly: true });
  const told = h("p", {}, `${BUILT_IN[one.name] ?? "Built in"}. It cannot be changed; its menu makes a copy.`);
  await dialog(`Policy ${one.name}`, [told, form(text)], () => true, { does: "Done", told: true, wide: true });
  return "";
}

/** @param {string} tenant @param {Group} [old] */
async function editGroup(tenant, old) {
  const [name, chosen] = [signal(old?.name ?? ""), signal(old?.policies ?? [])];
  const save = async () => {
    if (!old) await checkFree("groups", tenant, name.value.trim());
    const json = { policies: chosen.value };
    await ask(pathOf("groups", tenant, name.value.trim()), { method: "PUT", json });
    return `The group ${name.value.trim()} is saved`;
  };
  return dialog(
    `${old ? `Group ${old.name}` : "New group"} in tenant ${tenant}`,
    [
      form(
        old ? "" : field("Name", name, { ...PLAIN, required: true, autofocus: true }),
        someOf("Policies of its members", chosen, named(await allOf("policies", tenant))),
      ),
      h(
        "p",
        { class: "soft" },
        old?.members?.length ? `Members: ${listed(old.members)}. ` : "",
        `Add members in the menu of each user. ${HOLDS}`,
      ),
    ],
    save,
    { does: old ? "Save" : "Create", ready: () => Boolean(name.value.trim()) },
  );
}

/** @param {"policies" | "groups"} kind @param {string} tenant @param {string} name */
const remove = (kind, tenant, name) =>
  dialog(
    `Delete ${name} in tenant ${tenant}?`,
    [h("p", {}, `Only a ${kind === "groups" ? "group without members" : "policy that is not in use"} can be deleted.`)],
    () => ask(pathOf(kind, tenant, name), { method: "DELETE" }).then(() => `${name} is deleted`),
    { does: "Delete", danger: true },
  );

/** Asks for the policies and groups of a user, and sets them. Resolves to the changed user.
 * @param {import("./accounts.js").One} user */
export async function setPolicies(user) {
  /** @type {import("./accounts.js").One} */
  const one = { policies: [], groups: [], ...user };
  const title = `Policies of ${one.name}`;
  if (one.sso) {
    const has = one.policies.length ? listed(one.policies) : one.confined ? "none, so nothing is allowed" : "none";
    const told = [
      h("p", {}, `Policies: ${has}.${one.groups.length ? ` Groups: ${listed(one.groups)}.` : ""}`),
      h(
        "p",
        {},
        `${one.name} signs in through a provider. Tenant, role and policies come from its table, ` +
          "at each sign-in. Change the table with ",
        h("code", {}, "atoll provider set"),
        ".",
      ),
    ];
    await dialog(title, told, () => true, { does: "Done", told: true });
    return;
  }
  const [policies, groups] = await Promise.all([allOf("policies", one.tenant), allOf("groups", one.tenant)]);
  const [own, member] = [signal(/** @type {string[]} */ (one.policies)), signal(/** @type {string[]} */ (one.groups))];
  const limited = Boolean(one.confined || one.policies.length || one.groups.length);
  const confined = signal(limited);
  const hasNone = () => !own.value.length && !member.value.length;
  /** A name whose record is missing stays in the list, so that it can be taken away. */
  const offered = (/** @type {{name: string}[]} */ all, /** @type {string[]} */ had) =>
    [...new Set([...all.map(({ name }) => name), ...had])].map((name) => [name]);
  const outcome = () => {
    const given = groups.filter(({ name }) => member.value.includes(name)).flatMap((group) => group.policies);
    const all = [...new Set([...own.value, ...given])];
    if (hasNone() && !confined.value) {
      return `${one.name} may do everything in the drives of ${one.tenant}.`;
    }
    const may = all.length ? `only what ${listed(all)} allow${all.length > 1 ? "" : "s"}` : "nothing with files";
    return `${one.name} may do ${may}${one.role !== "user" ? `, and is no ${one.role} while that is so` : ""}.`;
  };
  const json = () => ({
    policies: own.value,
    groups: member.value,
    // Unless it was changed here, this must not lift a limit that somebody has set since the list was loaded.
    confined: hasNone() && (confined.value || limited) ? confined.value : undefined,
  });
  return dialog(
    title,
    [
      form(
        someOf("Policies", own, offered(policies, one.policies), "inline"),
        groups.length + one.groups.length ? someOf("Groups", member, offered(groups, one.groups), "inline") : "",
        only(hasNone, tick("Without a policy, allow nothing", confined)),
      ),
      h("p", { class: "outcome", role: "status" }, outcome),
      h(
        "p",
        {},
        h(
          "a",
          {
            class: "link onward",
            href: to("~control", "people", "policies", one.tenant),
            onclick: () => document.querySelector("dialog")?.close(),
          },
          `Policies and groups of ${one.tenant}`,
        ),
      ),
    ],
    () => ask(`/v1/users/${encodeURIComponent(one.name)}`, { method: "PATCH", json: json() }),
    { does: "Save" },
  );
}

/** The tenant whose policies are shown. With many tenants the others are reached from their users.
 * @param {string} tenant */
function tenantField(tenant) {
  const names = signal([tenant]);
  ask("/v1/tenants?limit=1000").then((told) => {
    names.value = [...new Set([tenant, ...told.tenants.map((/** @type {Group} */ one) => one.name)])].sort();
  }, () => {});
  const chosen = {
    get value() {
      return tenant;
    },
    set value(next) {
      go("~control", "people", "policies", next);
    },
  };
  return show(h("div", { class: "of-tenant" }), () => choice("Tenant", chosen, names.value.map((one) => [one, one])));
}

/** The lists of a tenant's policies and groups. @param {string} tenant @param {() => void} changed */
export function policies(tenant, changed) {
  const state = signal(/** @type {{policies: Policy[], groups: Group[]} | string | null} */ (null));
  const load = () =>
    Promise.all([allOf("policies", tenant), allOf("groups", tenant)]).then(
      ([policies, groups]) => (state.value = { policies, groups }),
      (error) => (state.value = String(error.message)),
    );
  load();
  /** @param {() => Promise<string | {warning: string} | undefined>} work Resolves to what was done. */
  const act = (work) => () =>
    void work().then((said) => {
      if (!said) return;
      if (typeof said === "string") toast(said);
      else toast(said.warning, { error: true });
      changed();
      load();
    }).catch(fail);
  /** @param {string} name @param {string} about @param {string} mark @param {() => void} open @param {import("../../ui/menu.js").Item[]} items */
  const row = (name, about, mark, open, items) =>
    h(
      "tr",
      {},
      h(
        "th",
        { scope: "row" },
        h("button", { class: "bare link", onclick: open }, name),
        h("small", { class: "soft" }, about),
      ),
      h("td", { class: "soft number" }, mark),
      h("td", { class: "number" }, menuButton(`What to do with ${name}`, () => items)),
    );
  /** @param {"policies" | "groups"} kind @param {string} name @returns {import("../../ui/menu.js").Item} */
  const deletes = (kind, name) => ({
    name: "Delete…",
    icon: "bin",
    danger: true,
    run: act(() => remove(kind, tenant, name)),
  });
  const policyRow = (/** @type {Policy} */ one) => {
    const open = act(() => (one.built_in ? viewPolicy(one) : editPolicy(tenant, readable(one), one)));
    return row(one.name, BUILT_IN[one.name] ?? summary(one.policy), one.built_in ? "built in" : "", open, [
      one.built_in ? { name: "View", icon: "eye", run: open } : { name: "Change…", icon: "edit", run: open },
      { name: "Copy…", icon: "copy", run: act(() => editPolicy(tenant, readable(one))) },
      ...(one.built_in ? [] : [deletes("policies", one.name)]),
    ]);
  };
  const groupRow = (/** @type {Group} */ one) => {
    const open = act(() => editGroup(tenant, one));
    return row(one.name, listed(one.policies) || "No policy", counted(one.members?.length ?? 0, "member"), open, [
      { name: "Change…", icon: "edit", run: open },
      deletes("groups", one.name),
    ]);
  };
  /** @param {string} title @param {string} does @param {() => void} make @param {Element[]} rows @param {string} none */
  const part = (title, does, make, rows, none = "") => [
    h("header", {}, h("h2", {}, title), h("button", { onclick: make }, does)),
    rows.length ? h("table", {}, h("tbody", {}, ...rows)) : h("p", { class: "soft" }, none),
  ];
  const lists = show(h("div", { class: "policies" }), () => {
    const known = state.value;
    if (!known) return waiting();
    if (typeof known === "string") return h("p", { class: "none soft", role: "status" }, known);
    return [
      ...part("Policies", "New policy", act(() => editPolicy(tenant, EXAMPLE)), known.policies.map(policyRow)),
      ...part(
        "Groups",
        "New group",
        act(() => editGroup(tenant)),
        known.groups.map(groupRow),
        "None yet. A group gives its policies to all its members.",
      ),
    ];
  });
  return { tools: [tenantField(tenant)], table: lists };
}
