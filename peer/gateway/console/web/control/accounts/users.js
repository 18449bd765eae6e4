/** Users: their list, and what can be done with each. */

import { planned } from "../../buckets/change.js";
import { used } from "../../buckets/facts.js";
import { h } from "../../core/dom.js";
import { counted, exactly, when } from "../../core/format.js";
import { quoted } from "../../core/shell.js";
import { signal } from "../../core/signal.js";
import { ask, mails, user as me } from "../../link/api.js";
import { BUILT_IN } from "../../link/policies.js";
import { copyable, dialog, field } from "../../ui/dialog.js";
import { oneOf, only, pair, PLAIN, tick } from "../../ui/fields.js";
import { menuButton } from "../../ui/menu-button.js";
import { fail, toast } from "../../ui/toast.js";
import { choice } from "../../you/choice.js";
import { keysOf } from "../../you/keys.js";
import { newPasswordField } from "../../you/secret.js";
import { paged, setQuota, stateOf, table } from "./accounts.js";
import { setPolicies } from "./policies.js";

/** @typedef {import("./accounts.js").One} One */

const ROLES = /** @type {const} */ ([
  ["user", "User", "Has drives, and sees nothing of the cluster."],
  ["viewer", "Viewer", "Also sees the control room, and changes nothing there."],
  ["operator", "Operator", "Can change the cluster, and every account."],
]);

/** What a user loses by leaving a tenant. @param {One} one */
const leaving = ({ name }) =>
  `The links and shares that ${name} has made stop working. They work again if their drive follows, or ${name} moves back.`;

/** Makes an invitation for a user without a password, shows it, and offers to mail it. @param {One} one */
async function invite({ name, email }) {
  const path = `/v1/users/${encodeURIComponent(name)}/link`;
  const made = await ask(path, { method: "POST", json: { invite: true } }).catch((error) => {
    throw new Error(
      `${error.message} ${name} has an account, but no invitation; the user's menu makes one, or sets a password.`,
    );
  });
  const [sending, outcome] = [signal(false), signal("")];
  const mail = async (/** @type {Event} */ { target }) => {
    [sending.value, outcome.value] = [true, "Sending…"];
    try {
      await ask(path, { method: "POST", json: { invite: true, mail: true } });
      outcome.value = `The invitation was mailed to ${email}.`;
    } catch (error) {
      [sending.value, outcome.value] = [false, /** @type {Error} */ (error).message];
      if (target instanceof Node && !target.isConnected) fail(error);
    }
  };
  await dialog(
    `Invitation for ${name}`,
    [
      h(
        "p",
        {},
        `Send this link to ${name}, who chooses a password there. It works once, until ` +
          `${when(Date.parse(made.expires))}, for whoever opens it first. “End all sessions” withdraws it.`,
      ),
      copyable("", made.url),
      only(
        () => Boolean(email) && mails.value,
        h("p", {}, h("button", { type: "button", disabled: () => sending.value, onclick: mail }, "Send it by mail")),
        h(
          "p",
          { role: "status", class: () => (outcome.value && !sending.value ? "wrong" : "soft") },
          () => outcome.value || `To ${email}`,
        ),
      ),
    ],
    () => true,
    { does: "Done", told: true, wide: true },
  );
}

function newUser() {
  const [name, email, tenant, password] = [signal(""), signal(""), signal(""), signal("")];
  const how = signal("invite");
  const invited = () => how.value === "invite";
  const [retired, reuse] = [signal(""), signal(false)];
  const isRetired = () => Boolean(retired.value) && retired.value === name.value.trim();
  const form = [
    field("Name", name, { ...PLAIN, required: true, autofocus: true }),
    pair(
      field("E-mail", email, { ...PLAIN, type: "email", placeholder: "for codes and a forgotten password" }),
      field("Tenant", tenant, { ...PLAIN, placeholder: "a new one" }),
    ),
    oneOf("How the user gets in", how, [["invite", "Invite by link"], ["password", "Set a password now"]]),
    only(
      () => !invited(),
      newPasswordField("First password", password, "The user can change it.", { disabled: invited }),
    ),
    only(isRetired, tick("Give out this name again, with its home folder", reuse)),
  ];
  const plan = () => {
    const given = { email: email.value.trim() || undefined, tenant: tenant.value.trim() || undefined };
    const who = name.value.trim();
    if (!who) return { wrong: "Type a name." };
    const options = Object.entries(given).map(([option, value]) => (value ? ` --${option} ${quoted(value)}` : ""));
    const then = invited() ? ` --no-password && atoll user link ${quoted(who)} --invite` : "";
    const mailing = given.email && mails.value ? "You can then have it mailed." : "No mail is sent.";
    return {
      says: [
        given.tenant ? `${who} shares all drives of ${given.tenant}.` : `${who} gets drives that nobody else sees.`,
        invited() ? `You get a link to pass on, at which ${who} chooses a password within 7 days. ${mailing}` : "",
      ],
      json: { name: who, ...given, password: invited() ? undefined : password.value },
      command: `atoll user create ${quoted(who)}${options.join("")}${then}`,
    };
  };
  return planned(
    { title: "New user", form, does: "Create" },
    plan,
    ({ json }) =>
      ask("/v1/users", { method: "POST", json: { ...json, reuse_name: (isRetired() && reuse.value) || undefined } })
        .catch((error) => {
          if (error.code !== "NameRetired") throw error;
          [retired.value, reuse.value] = [name.value.trim(), false];
          throw new Error("A deleted user had this name, and the new one would get all that policies allow by it.");
        }),
  );
}

/** Offers a new user the earlier tenant of that name, if there is one. @param {One} made */
function offerTenant({ name, earlier_tenant: tenant }) {
  const same = signal(false);
  return tenant && dialog(
    `Did ${name} have an account before?`,
    [
      h("p", {}, `${name} is created, but cannot see the drives of the earlier tenant ${tenant}.`),
      tick(
        "This is the same person",
        same,
        "If you are not sure, cancel. “Another tenant…” in the user's menu does it later.",
      ),
    ],
    () => ask(`/v1/users/${encodeURIComponent(name)}`, { method: "PATCH", json: { tenant } }),
    { does: "Give the drives back", ready: () => same.value },
  );
}

/** What can be done with a user. @param {One} one @param {(now: One | null) => void} changed @returns {import("../../ui/menu.js").Item[]} */
function userActs(one, changed) {
  const path = `/v1/users/${encodeURIComponent(one.name)}`;
  const change = (/** @type {One} */ json) => ask(path, { method: "PATCH", json });
  /** Says what was done, with the peer's warning about it. @param {One} now @param {string} done */
  const tell = ({ warning }, done) => toast(warning ? `${done}. ${warning}.` : done, { error: Boolean(warning) });
  /** Asks whether to make a change, makes it, and says so.
   * @param {string} title @param {string} text @param {One} json @param {string} does @param {string} said @param {boolean} [danger] */
  const asked = (title, text, json, does, said, danger = false) => async () => {
    const now = await dialog(title, [h("p", {}, text)], () => change(json), { does, danger });
    if (!now) return;
    changed(now);
    toast(said);
  };
  const newPassword = async () => {
    const password = signal("");
    const done = await dialog(
      `A new password for ${one.name}`,
      [newPasswordField("Password", password, "All sessions of this user end.", { autofocus: true })],
      () => ask(`${path}/password`, { method: "PUT", json: { password: password.value } }).then(() => true),
      { does: "Save" },
    );
    if (!done) return;
    changed({ ...one, password: true });
    toast(`${one.name} has a new password`);
  };
  const mailCode = async () => {
    await ask(`${path}/link`, { method: "POST", json: { mail: true } });
    changed(one);
    toast(`A mail to ${one.email} lets ${one.name} choose a new password`);
  };
  const address = async () => {
    const email = signal(one.email);
    const hint = one.email && "Invitations and codes for a new password that are still open stop working.";
    const now = await dialog(
      `E-mail address of ${one.name}`,
      [field("E-mail", email, { ...PLAIN, type: "email", autofocus: true }, hint)],
      () => change({ email: email.value.trim() }),
      { does: "Save", ready: () => email.value.trim() !== one.email },
    );
    if (now) changed(now);
  };
  const link = async () => {
    const made = await ask(`${path}/link`, { method: "POST", json: {} });
    changed(one);
    await dialog(
      `A link that signs ${one.name} in`,
      [
        h("p", {}, `It works once, until ${when(Date.parse(made.expires))}. Whoever opens it first is ${one.name}.`),
        copyable("", made.url),
      ],
      () => true,
      { does: "Done", told: true },
    );
  };
  const move = async () => {
    const tenant = signal(one.tenant);
    const { tenants, next } = await ask("/v1/tenants");
    const names = tenants.map((/** @type {One} */ { name }) => name).sort();
    const policies = (one.policies ?? []).filter((/** @type {string} */ name) => Object.hasOwn(BUILT_IN, name));
    const loses = policies.length < (one.policies?.length ?? 0) || one.groups?.length;
    const rights = () => loses && tenant.value.trim() !== one.tenant ? { policies, groups: [], confined: true } : {};
    const now = await dialog(
      `Move ${one.name} to another tenant`,
      [
        h("p", {}, `${one.name} will see the drives of that tenant, and no longer those of ${one.tenant}, which stay.`),
        h("p", {}, leaving(one)),
        loses
          ? h(
            "p",
            {},
            "Its groups and its own policies stay, too: what they allowed is refused until you give new ones.",
          )
          : "",
        next // too many to choose from
          ? field("Tenant", tenant, { autofocus: true, required: true, autocomplete: "off" })
          : choice("Tenant", tenant, names.map((/** @type {string} */ name) => [name, name])),
      ],
      () => change({ tenant: tenant.value.trim(), ...rights() }),
      { does: "Move", ready: () => tenant.value.trim() !== one.tenant },
    );
    if (now) changed(now);
  };
  const role = async () => {
    const wanted = signal(one.role);
    const now = await dialog(
      `What may ${one.name} do?`,
      [
        choice("Role", wanted, ROLES.map(([name, title]) => [name, title])),
        h("p", { class: "soft", role: "status" }, () => ROLES.find(([name]) => name === wanted.value)?.[2] ?? ""),
        only(
          () => one.role === "operator" && one.tenant === "operators" && wanted.value !== one.role,
          h("p", {}, `${one.name} moves to a new tenant, and no longer sees the operators' drives. ${leaving(one)}`),
        ),
      ],
      () => change({ role: wanted.value }),
      { does: "Save", ready: () => wanted.value !== one.role },
    );
    if (!now) return;
    changed(now);
    tell(now, `${one.name} is ${now.role === "operator" ? "an operator" : `a ${now.role}`}`);
  };
  const enable = async () => {
    const now = await change({ state: "active" });
    changed(now);
    toast(`${one.name} is enabled${now.password || now.sso ? "" : ", and needs a new invitation to sign in"}`);
  };
  const remove = async () => {
    const done = await dialog(
      `Delete ${one.name}?`,
      [
        h("p", {}, `All keys, links and sessions end. The drives stay with the tenant ${one.tenant}.`),
      ],
      () => ask(path, { method: "DELETE" }).then(() => true),
      { does: "Delete", danger: true },
    );
    if (!done) return;
    changed(null);
    toast(`${one.name} is deleted`);
  };
  const own = one.name === me.value?.name;
  const all = /** @type {[string, import("../../core/icons.js").IconName, () => Promise<unknown>, boolean?][]} */ ([
    ["Quota…", "drive", async () => {
      const now = await setQuota("user", one, one.used);
      if (now) changed(now);
    }],
    ["Policies and groups…", "lock", async () => {
      const now = await setPolicies(one);
      if (!now) return;
      changed(now);
      tell(now, `The policies of ${one.name} are saved`);
    }],
    ["Access keys…", "key", () => keysOf(one.name, one.tenant, () => changed(one))],
    ...(one.sso ? [] : [
      ...(one.password ? [] : [["Invite by link", "link", () => invite(one).finally(() => changed(one))]]),
      ["E-mail address…", "person", address],
      ["New password…", "key", newPassword],
      ...(one.email && mails.value ? [["Mail a code for a new password", "link", mailCode]] : []),
      ["Link that signs in once", "link", link],
    ]),
    ...(one.factors.length
      ? [[
        "Switch off the codes…",
        "undo",
        asked(
          `Switch off the codes of ${one.name}?`,
          "For a user who has lost the phone and the recovery codes. The password alone is then enough to sign in.",
          { reset_factors: true },
          "Switch off",
          `${one.name} signs in without a code`,
        ),
      ]]
      : []),
    [
      "End all sessions…",
      "out",
      asked(
        `Sign ${one.name} out everywhere?`,
        "All sessions end within 5 seconds, and so do open invitations and links that sign in. Access keys keep " +
          "working; revoke them under “Access keys”.",
        { end_sessions: true },
        "Sign out",
        `${one.name} is signed out everywhere`,
      ),
    ],
    ...(one.sso ? [] : [["Another tenant…", "person", move]]),
    ...(own ? [] : [
      ...(one.sso ? [] : [["Role…", "atoll", role]]),
      one.state === "disabled" ? ["Enable again", "check", enable] : [
        "Disable…",
        "close",
        asked(
          `Disable ${one.name}?`,
          "Access keys, and the links and shares that this user made, stop working within 5 seconds, until you enable " +
            "this user again. Sessions, open invitations and links that sign in end for good. Drives stay.",
          { state: "disabled" },
          "Disable",
          `${one.name} is disabled`,
          true,
        ),
      ],
      ["Delete…", "bin", remove, true],
    ]),
  ]);
  return all.map(([name, drawn, run, danger]) => ({ name, icon: drawn, danger, run: () => void run().catch(fail) }));
}

/** The policies and groups of a user, in short. @param {One} one */
const limitsOf = ({ policies = [], groups = [], confined }) =>
  [...policies, ...groups.map((/** @type {string} */ name) => `group ${name}`)].join(", ") ||
  (confined ? "no rights" : "");

/** @param {One} one */
const objects = ({ used, limits }) =>
  used
    ? `${counted(used.objects, "object")}${limits.objects ? ` of at most ${limits.objects}` : ""}`
    : "Not counted now";

/** @param {import("../../core/signal.js").Signal<string>} who @param {() => void} changed */
export function users(who, changed) {
  const list = paged("/v1/users", "users");
  const row = (/** @type {One} */ one) => {
    const put = (/** @type {One | null} */ now) => {
      // An answer leaves out the limits that the user no longer has.
      list.put(one.name, now && { policies: [], groups: [], confined: false, ...now });
      if (!one.password && !one.sso) list.load(); // only lists tell whether an invitation is open
      changed();
    };
    return h(
      "tr",
      { class: () => (who.value === one.name ? "lit" : "") },
      h(
        "th",
        { scope: "row" },
        h(
          "button",
          { class: "bare link", title: "Show what this user did", onclick: () => (who.value = one.name) },
          one.name,
        ),
        h("small", { class: "soft" }, one.sso ? "signs in through a provider" : one.email),
      ),
      h(
        "td",
        {},
        one.role === "user" ? "" : ROLES.find(([name]) => name === one.role)?.[1] ?? one.role,
        " ",
        stateOf(one),
        one.lapsed ? h("small", { class: "soft limits" }, "until the next sign-in") : "",
        h("small", { class: "soft limits" }, limitsOf(one)),
      ),
      h("td", { class: "wide soft" }, one.tenant === one.name ? "" : one.tenant),
      h("td", { class: "number", title: objects(one) }, used(one.used, one.limits.bytes)),
      h(
        "td",
        { class: "wide soft number", title: one.signed_in ? exactly(Date.parse(one.signed_in)) : "" },
        one.signed_in ? when(Date.parse(one.signed_in)) : "never",
      ),
      h("td", { class: "number" }, menuButton(`What to do with ${one.name}`, () => userActs(one, put))),
    );
  };
  const heads = [["User", ""], ["", ""], ["Tenant", "wide"], ["Used", "number"], ["Signed in", "wide number"], [
    "",
    "",
  ]];
  const make = async () => {
    const made = await newUser();
    if (!made) return;
    await offerTenant(made);
    changed();
    await list.load();
    if (made.password) toast(`${made.name} can sign in`);
    else await invite(made).finally(() => (changed(), list.load()));
  };
  return { list, make, name: "New user", hint: "Find by name or e-mail", table: table(list, "user", heads, row) };
}
