/** What operators do to peers and to the ring. Each dialog shows what the change would move before its button can be
 * pressed, and the shell command that does the same. Most changes can be undone. */

import { h, show } from "../../core/dom.js";
import { count, counted, size } from "../../core/format.js";
import { quoted } from "../../core/shell.js";
import { derived, effect, ended, scope, signal, untracked } from "../../core/signal.js";
import { bytesIn, understood } from "../../core/typed.js";
import { ask, user } from "../../link/api.js";
import { states } from "../../link/events.js";
import { copyable, dialog, field } from "../../ui/dialog.js";
import { PLAIN } from "../../ui/fields.js";
import { toast } from "../../ui/toast.js";
import { choice } from "../../you/choice.js";
import { codes } from "./coding.js";
import { allActive, canUndo } from "./undoing.js";
import { isDown } from "../health/judged.js";
import { withCommands } from "../health/standing.js";

/** @typedef {Record<string, any>} Told */
/** @typedef {import("./undoing.js").Epoch} Epoch */
/** @typedef {import("../../core/dom.js").Child} Child */
/** A change of the ring. `json`: the request, null while the input is incomplete. `command`: does the same in a shell.
 * `typed`: what the user must type first, if anything. `back`: undoes the change. `leaves`: only until its data has moved.
 * `final`: the request that follows from the plan. `peer`: the peer or machine that it is about.
 * @typedef {{title: string, says: string, path: string, json: () => Told | null, command: () => string, does: string, content?: Child[], typed?: () => string, danger?: boolean, done: string, back?: () => Promise<unknown>, leaves?: boolean, final?: (plan: Told) => Told, peer?: Told}} Change */
/** What a change would move, or why it is refused.
 * @typedef {{told?: Told, wrong?: string, code?: string}} Plan */

const NAMED_MOST = 6;
const TYPING_MS = 300;

/** Whether the signed-in user may change the cluster, and not only look at it. */
export const mayAct = () => user.value?.operator === true;

// --- changes of the ring

/** @param {Told} peer */
const path = (peer) => `/v1/cluster/nodes/${encodeURIComponent(peer.id)}`;
/** @param {Told} peer A peer, or a machine in the shape of one. */
const called = (peer) => (peer.peers ? `the machine ${peer.name}` : peer.name);
const nothing = () => ({});
/** Selects the text of a field when it gets the focus, so that typing replaces it. @param {Event} event */
const choose = (event) => /** @type {HTMLInputElement} */ (event.target).select();

/** The undo of a drain or removal, if there is an exact one. @param {Told} peer */
const takingBack = (peer) =>
  allActive(peer) ? () => ask(`${path(peer)}/undrain`, { method: "POST", json: {} }) : undefined;

/** Moves all data off a peer, which stays a member. @param {Told} peer */
export function drain(peer) {
  return change({
    title: `Drain ${called(peer)}?`,
    says: isDown(peer)
      ? "It does not answer, so the others restore its data from their copies. It stays a member."
      : "Its data moves to the other peers, and can be read meanwhile. It stays a member, without data.",
    peer,
    path: `${path(peer)}/drain`,
    json: nothing,
    command: () => `atoll node drain ${quoted(peer.typed ?? peer.name)}`,
    does: "Drain",
    done: `${peer.name} is being drained`,
    back: takingBack(peer),
  });
}

/** Gives a peer its share of the data again. @param {Told} peer */
export function undrain(peer) {
  return change({
    title: `Take ${called(peer)} back?`,
    says: "It gets its share of the data again.",
    peer,
    path: `${path(peer)}/undrain`,
    json: nothing,
    command: () => `atoll node undrain ${quoted(peer.typed ?? peer.name)}`,
    does: "Take back",
    done: `${peer.name} gets its share again`,
  });
}

/** Removes a peer for good. @param {Told} peer */
export function remove(peer) {
  const down = isDown(peer);
  return change({
    title: `Remove ${called(peer)}?`,
    says: down
      ? "It leaves at once, and the others restore its data from their copies. If it can come back, start it instead."
      : "Its data moves to the other peers. Then it leaves for good.",
    peer,
    path: `${path(peer)}/remove`,
    json: nothing,
    command: () => `atoll node remove ${quoted(peer.typed ?? peer.name)}`,
    does: "Remove",
    danger: true,
    typed: () => peer.name,
    done: down ? `${peer.name} is removed` : `${peer.name} leaves once its data has moved`,
    back: (peer.peers ?? [peer]).some(isDown) ? undefined : takingBack(peer), // the dead leave at once
    leaves: true,
  });
}

/** Sets the capacity of a peer, from which its share of the data follows. @param {Told} peer */
export function setCapacity(peer) {
  const before = size(peer.capacity_bytes);
  const asked = signal(before);
  const bytes = () => (asked.value.trim() === before ? 0 : bytesIn(asked.value) ?? 0);
  return change({
    title: `Capacity of ${peer.name}`,
    says: "How much data it may hold. A peer with more capacity gets a larger share.",
    peer,
    path: `${path(peer)}/set`,
    json: () => {
      const wanted = bytes();
      return wanted && wanted !== peer.capacity_bytes ? { capacity_bytes: wanted } : null;
    },
    content: [
      field(
        "Capacity",
        asked,
        { autofocus: true, autocomplete: "off", onfocus: choose },
        () => understood(asked.value),
      ),
    ],
    command: () =>
      `atoll node set ${quoted(peer.name)} --capacity ${bytes() ? asked.value.replace(/\s/g, "") : "SIZE"}`,
    does: "Apply",
    done: `${peer.name} has another capacity`,
    back: () => ask(`${path(peer)}/set`, { method: "POST", json: { capacity_bytes: peer.capacity_bytes } }),
  });
}

/** Sets the zone of a peer. Peers of one zone are expected to fail together. @param {Told} peer */
export function setZone(peer) {
  const zone = signal(String(peer.zone));
  return change({
    title: `Zone of ${peer.name}`,
    says: "Peers that can fail together are one zone, such as a rack. Copies are spread over zones.",
    peer,
    path: `${path(peer)}/set`,
    json: () => (zone.value.trim() && zone.value.trim() !== peer.zone ? { zone: zone.value.trim() } : null),
    content: [
      field("Zone", zone, {
        onfocus: choose,
        autofocus: true,
        autocomplete: "off",
        autocapitalize: "none",
        spellcheck: "false",
      }),
    ],
    command: () => `atoll node set ${quoted(peer.name)} --zone ${quoted(zone.value.trim() || "ZONE")}`,
    does: "Apply",
    done: `${peer.name} is in another zone`,
    back: () => ask(`${path(peer)}/set`, { method: "POST", json: { zone: peer.zone } }),
  });
}

/** Sets how many copies there are of everything. */
export function setReplicas() {
  const before = Number(states.value.cluster?.replicas ?? 3);
  const wanted = signal(String(before));
  const number = () => (/^\d+$/.test(wanted.value.trim()) ? Number(wanted.value) : 0);
  return change({
    title: "Number of copies",
    says: "With 3 copies, all files stay available if one peer fails; with 5, if two fail." +
      (states.value.cluster?.coding?.code ? " Large chunks keep their code." : ""),
    path: "/v1/cluster/ring/replicas",
    json: () => (number() && number() !== before ? { replicas: number() } : null),
    content: [field("Copies", wanted, { type: "number", min: 1, max: 16, autofocus: true, onfocus: choose })],
    command: () => `atoll ring set-replicas ${number() || "NUMBER"}`,
    does: "Apply",
    typed: () => (number() && number() < before ? String(number()) : ""),
    get done() {
      return `${states.value.cluster?.coding?.code ? "All that is not coded" : "All data"} gets ${copies(number())}`;
    },
    back: () => ask("/v1/cluster/ring/replicas", { method: "POST", json: { replicas: before } }),
  });
}

/** Sets the erasure code of large chunks. */
export function setCode() {
  const before = states.value.cluster?.coding?.code ?? "off";
  const wanted = signal(before === "off" ? "auto" : before);
  let set = "";
  return change({
    title: "Erasure code",
    says: "Large chunks are stored as fragments, which take less space than copies. People go on working meanwhile.",
    path: "/v1/cluster/ring/code",
    json: () => (wanted.value !== before ? { code: wanted.value } : null),
    final: (plan) => ({ code: set = plan.outlook.after.code ?? "off" }), // what `auto` has shown
    content: [choice("Code", wanted, codes(states.value.cluster?.nodes ?? [], before))],
    command: () => `atoll ring set-code ${quoted(wanted.value)}`,
    does: "Apply",
    get done() {
      return set === "off" ? "Large chunks are stored as copies" : `Large chunks are stored as ${set}`;
    },
    back: () => ask("/v1/cluster/ring/code", { method: "POST", json: { code: before } }),
  });
}

/** Aborts the present change of the ring, after a confirmation. */
export async function giveUp() {
  const done = await dialog(
    "Abort this change?",
    [
      h("p", {}, "The ring returns to its state before the change. Copies made since then are deleted later."),
      copyable("The same in a shell", "atoll ring abort"),
    ],
    () => ask("/v1/cluster/ring/abort", { method: "POST", json: {} }),
    { does: "Abort" },
  );
  if (done) toast("The ring is as it was before");
}

/** Shows what a change would move, asks whether to make it, and makes it. @param {Change} one */
async function change(one) {
  const typed = signal("");
  const toType = one.typed ?? (() => "");
  const plan = signal(/** @type {Plan | null} */ (null));
  const gone = () => (plan.value?.code === "NoSuchNode" ? one.peer : undefined);
  let making = false;
  const [content, end] = scope(() => {
    // A plan that arrives during the change may have been made after it.
    planned(one, (found) => making || (plan.value = found));
    const says = h("p", {}, one.says);
    effect(() => void (gone() && says.closest("dialog")?.close()));
    return [
      says,
      ...(one.content ?? []),
      show(h("div", { class: "impact", "aria-live": "polite" }), () => impact(one, plan.value)),
      show(
        h("div", { hidden: () => !toType() }),
        () => toType() && field(`Type ${toType()} to confirm`, typed, { ...PLAIN, autofocus: true }),
      ),
      show(h("div", {}), () => copyable("The same in a shell", one.command())),
    ];
  });
  const make = async () => {
    making = true;
    try {
      return await ask(one.path, { method: "POST", json: one.final?.(plan.value?.told ?? {}) ?? one.json() ?? {} });
    } catch (error) {
      making = false;
      const refused = refusal(error);
      if (refused.code !== "NoSuchNode") throw error;
      plan.value = refused;
    }
  };
  try {
    const done = await dialog(one.title, content, make, {
      does: one.does,
      danger: one.danger ?? false,
      ready: () =>
        Boolean(plan.value?.told && !plan.value.told.outlook?.overfull) &&
        (!toType() || typed.value.trim() === toType()),
    });
    const left = gone();
    if (left) return void sayLeft(left);
    if (!done) return;
    const moves = moving(done) ? `; about ${size(done.bytes)} move` : "";
    announce(one.done + moves, one, done.epoch);
  } finally {
    end();
  }
}

/** Says that a change was made, and offers to undo it while that works.
 * @param {string} text @param {Change} one @param {Epoch} made */
function announce(text, { back, leaves = false, title }, made) {
  const works = (/** @type {Epoch} */ now) => canUndo(made, now, leaves);
  if (!back || !works(made)) return toast(text);
  const undo = async () => {
    // Events lag, and Ctrl+Z also works when the button has gone.
    if (!works((await ask("/v1/cluster")).epoch)) throw new Error("The ring has changed since. Nothing was undone.");
    await back();
    return `“${title.replace("?", "")}”`;
  };
  undo.over = () => !works(states.value.cluster?.epoch ?? made);
  toast(text, { undo });
}

/** Tells `keep` what the change would move with the present input and the present ring.
 * @param {Change} one @param {(plan: Plan | null) => unknown} keep */
function planned(one, keep) {
  const epoch = derived(() => JSON.stringify(states.value.cluster?.epoch));
  let timer = 0;
  let asked = 0;
  // Only another input voids the plan. After a change of the ring it stays until the next, so the button does not flicker.
  effect(() => {
    one.json();
    untracked(() => keep(null));
  });
  effect(() => {
    void epoch.value;
    const json = one.json();
    const number = ++asked;
    clearTimeout(timer);
    if (!json) return;
    timer = setTimeout(
      async () => {
        const found = await ask(`${one.path}?plan=true`, { method: "POST", json }).then(
          (told) => ({ told }),
          refusal,
        );
        if (number === asked) keep(found);
      },
      one.content ? TYPING_MS : 0,
    );
  });
  ended(() => {
    asked += 1;
    clearTimeout(timer);
  });
}

/** @param {any} error @returns {Plan} */
function refusal(error) {
  return { wrong: error instanceof Error ? error.message : String(error), code: error?.code };
}

/** Takes the place of a dialog whose peer or machine is no member any more. @param {Told} peer */
function sayLeft(peer) {
  const name = called(peer).replace(/^the /, "The ");
  const where = peer.peers ? "each of its data directories" : "its data directory";
  const how = `To let it join again, create the file \`use-this-disk\` in ${where}. Start it if it is not running.`;
  return dialog(`${name} has left the ring already`, [h("p", {}, withCommands(() => how))], () => true, { told: true });
}

/** Whether a change writes anything. @param {Told} told */
const moving = (told) => Boolean(told.outlook?.before?.code || told.outlook?.after?.code ? told.bytes : told.copies);

/** What a planned change moves, what may fail meanwhile, and why it cannot be made.
 * @param {Change} one @param {Plan | null} plan @returns {Child[]} */
function impact(one, plan) {
  if (!plan) return [h("p", { class: "soft" }, untracked(one.json) ? "Calculating how much data moves…" : "")];
  if (plan.wrong) return [h("p", { class: "wrong" }, plan.wrong)];
  const told = plan.told ?? {};
  const { question = "May another peer fail?", answer = "Not known" } =
    untracked(() => states.value.cluster)?.summary?.answers[2] ?? {};
  const { afterwards, overfull } = told.outlook ?? {};
  const made = [told.copies ? copies(told.copies) : "", told.fragments ? counted(told.fragments, "fragment") : ""];
  return [
    told.outlook?.after ? terms(told.outlook) : "",
    h(
      "p",
      {},
      h("b", {}, moving(told) ? `${size(told.bytes)} move` : "No data moves"),
      moving(told) ? `: ${made.filter(Boolean).join(" and ")} of ${counted(told.partitions, "partition")}.` : ".",
      told.outlook?.after?.replicas < told.outlook?.before?.replicas ? " The other copies are deleted." : "",
    ),
    moving(told) ? (one.final ? fullest(told) : targets(told)) : "",
    moving(told) && !one.final ? h("p", {}, question.replace("?", " meanwhile? "), h("b", {}, answer), ".") : "",
    afterwards ? h("p", {}, withCommands(() => afterwards)) : "",
    overfull ? h("p", { class: "wrong" }, overfull) : "",
  ];
}

/** @param {number} many */
const copies = (many) => (many === 1 ? "1 copy" : `${count(many)} copies`);

/** What the ring offers now and afterwards. @param {Told} outlook */
function terms({ before, after, stored_bytes }) {
  const row = (/** @type {string} */ title, /** @type {(one: Told) => string} */ said) =>
    h("tr", {}, h("th", { scope: "row" }, title), h("td", {}, said(before)), h("td", {}, said(after)));
  const heads = ["Now", "Afterwards"].map((title) => h("th", { scope: "col" }, title));
  return h(
    "table",
    { class: "plain terms" },
    h("thead", {}, h("tr", {}, h("th", { scope: "col" }, `${size(stored_bytes)} stored`), ...heads)),
    h(
      "tbody",
      {},
      row("Stored as", (one) => one.code ?? copies(one.replicas)),
      row("Usable space", (one) => size(one.usable_bytes)),
      row("Data survives the loss of", (one) => one.survives),
    ),
  );
}

/** How much data each peer would get, and how full it would be then, the fullest first. `part` is null if that is not
 * known.
 * @param {Told} told */
function gains(told) {
  const found = (told.nodes ?? []).map((/** @type {Told} */ one) => ({
    ...one,
    part: told.outlook?.fills[one.id] ?? null,
  }));
  return found.sort((/** @type {Told} */ a, /** @type {Told} */ b) =>
    (b.part ?? 0) - (a.part ?? 0) || b.bytes - a.bytes
  );
}

/** A change of the code concerns all peers, and also frees space. @param {Told} told */
function fullest(told) {
  const [{ name, part }] = gains(told);
  return h("p", {}, `Of the peers that get data, ${name} ends up fullest: ${fill(part)}.`);
}

/** @param {number} part */
const fill = (part) => `${part < 0.01 ? "under 1" : (100 * part).toFixed(0)} % full`;

/** The peers that get data, with how much and how full they are then. @param {Told} told */
function targets(told) {
  const all = gains(told);
  const row = (/** @type {Told} */ one) =>
    h(
      "li",
      {},
      h("span", {}, one.name),
      h("span", {}, `+ ${size(one.bytes)}`),
      h(
        "span",
        { class: "soft" },
        one.part === null ? "" : `then ${fill(one.part)}`,
      ),
    );
  const rest = all.length - NAMED_MOST;
  return h(
    "ul",
    { class: "gains" },
    ...all.slice(0, NAMED_MOST).map(row),
    rest > 0 ? h("li", { class: "soft" }, `and ${count(rest)} more`) : "",
  );
}
