/** The background repair: how far it is, how long it takes, and what slows it. */

import { h, show } from "../../core/dom.js";
import { each } from "../../core/each.js";
import { count, counted, duration, size } from "../../core/format.js";
import { quoted } from "../../core/shell.js";
import { signal } from "../../core/signal.js";
import { ask } from "../../link/api.js";
import { states } from "../../link/events.js";
import { copyable, dialog, field } from "../../ui/dialog.js";
import { menuButton } from "../../ui/menu-button.js";
import { fail, toast } from "../../ui/toast.js";
import { mayAct } from "../ring/act.js";
import { selfHealing } from "./healing.js";
import { WORK } from "./work.js";

/** @typedef {Record<string, any>} Told */
/** The workers of one kind, and how the peers judge them.
 * @typedef {{worker: string, ones: Told[], judged: Judged}} Work
 * @typedef {{word: string, look: string, queue?: number, part?: number, left_s?: number, held_by?: string}} Judged */

const NAMED_MOST = 3;

/** @param {Told[]} ones @param {string} field */
const sum = (ones, field) => ones.reduce((total, one) => total + (one[field] ?? 0), 0);

/** The workers by their kind, in the order of `WORK`. @returns {Work[]} */
function kinds() {
  /** @type {Map<string, Told[]>} */
  const found = new Map();
  for (const one of states.value.repair?.workers ?? []) {
    const ones = found.get(one.worker);
    if (ones) ones.push(one);
    else found.set(one.worker, [one]);
  }
  const order = Object.keys(WORK);
  const place = (/** @type {string} */ worker) => (order.includes(worker) ? order.indexOf(worker) : order.length);
  const judged = (/** @type {string} */ worker) =>
    states.value.repair?.kinds.find((/** @type {{worker: string}} */ kind) => kind.worker === worker);
  return [...found]
    .map(([worker, ones]) => ({ worker, ones, judged: judged(worker) }))
    .sort((a, b) => place(a.worker) - place(b.worker));
}

/** Idle work is drawn without a colour. @param {{word: string, look: string}} standing */
const lookOf = ({ word, look }) => (word === "idle" ? "rest" : look);

/** How far the work is, or how much is left. @param {string} worker @param {Told} work */
function progress(worker, { part, queue }) {
  if (typeof part === "number") return `${Math.floor(100 * part)} %`;
  return queue ? `${counted(queue, WORK[worker]?.what ?? "item")} to go` : queue === 0 ? "nothing to do" : "";
}

/** @param {Told} work */
const left = ({ left_s }) => (typeof left_s === "number" ? `${duration(left_s)} left` : "");

// --- what can be done

/** Sends an order to the workers of one peer, or of all. Throws if a peer did not follow it.
 * @param {string} worker @param {string} verb @param {string} [node] @param {number} [per_second] */
async function order(worker, verb, node, per_second) {
  const about = new URLSearchParams();
  if (node) about.set("node", node);
  if (per_second !== undefined) about.set("per_second", String(per_second));
  const told = await ask(`/v1/cluster/workers/${worker}/${verb}?${about}`, { method: "POST", json: {} });
  if (told.failed.length) {
    const names = told.failed.map((/** @type {Told} */ one) => `${one.node}: ${one.message}`).join("; ");
    throw new Error(`Not done on some peers; try again. ${names}`);
  }
  return true;
}

/** @param {string} worker */
const title = (worker) => WORK[worker]?.title ?? worker;

/** @param {string} worker @param {string} [node] The name of a peer; without it, all of them. */
async function pause(worker, node) {
  const where = node ? ` --node ${quoted(node)}` : "";
  // Resuming would also end the earlier pause. Only a whole kind offers Pause while some of it is paused.
  const partly_paused = !node &&
    kinds().find((one) => one.worker === worker)?.ones.some((one) => one.state === "paused");
  const done = await dialog(
    worker === "all" ? "Pause all repair?" : `Pause “${title(worker)}”?`,
    [
      h(
        "p",
        {},
        `${
          node ? `On ${node}` : "On all peers"
        }, until you resume it, even after a restart. Meanwhile it repairs nothing.`,
      ),
      copyable("The same in a shell", `atoll repair pause${worker === "all" ? "" : ` ${worker}`}${where}`),
    ],
    () => order(worker, "pause", node),
    { does: "Pause" },
  );
  const undo = () => order(worker, "resume", node).then(() => "pausing the repair");
  if (done) toast("Paused", { undo: partly_paused ? undefined : undo });
}

/** @param {string} worker @param {string} [node] */
const resume = (worker, node) => order(worker, "resume", node).then(() => toast("Resumed"), fail);

/** @param {string} worker */
const begin = (worker) => order(worker, "start").then(() => toast("Started"), fail);

/** Asks for the most items per second, and sets this limit on all peers. @param {Work} work */
async function limit({ worker, ones }) {
  const before = ones[0]?.per_second ?? 0;
  const rate = signal(before ? String(before) : "");
  const number = () => (rate.value.trim() === "" ? 0 : Number(rate.value));
  const done = await dialog(
    `Limit of “${title(worker)}”`,
    [
      field(
        `${WORK[worker]?.what ?? "item"}s a second, at most`.replace(/^./, (one) => one.toUpperCase()),
        rate,
        { type: "number", min: 0, step: "any", autofocus: true },
        "For each peer. Leave it empty for no limit; clients come first in any case.",
      ),
      show(h("div", {}), () => copyable("The same in a shell", `atoll repair throttle ${worker} ${number()}`)),
    ],
    async () => {
      const [former, set] = [limitsOf(worker, states.value.repair), number()];
      await order(worker, "throttle", undefined, set);
      return { former, set };
    },
    { does: "Apply", ready: () => number() >= 0 },
  );
  if (done) toast("The limit is set", { undo: undoLimit(worker, done.former, done.set) });
}

/** The limits that the peers have for one kind of work; 0 is none.
 * @param {string} worker @param {Told} [repair] @returns {number[]} */
const limitsOf = (worker, repair) =>
  (repair?.workers ?? []).flatMap((/** @type {Told} */ one) => (one.worker === worker ? [one.per_second ?? 0] : []));

/** The undo of a limit. It works until somebody sets another one.
 * @param {string} worker @param {number[]} former @param {number} set */
function undoLimit(worker, former, set) {
  if (new Set(former).size !== 1) return; // one order cannot restore different limits
  const [before] = former;
  // The peers' reports may still have the former limit.
  const works = (/** @type {Told | undefined} */ repair) =>
    limitsOf(worker, repair).every((limit) => limit === set || limit === before);
  const undo = async () => {
    // Events lag, and Ctrl+Z also works when the button has gone.
    if (!works(await ask("/v1/cluster/workers"))) throw new Error("The limit has changed since. Nothing was undone.");
    await order(worker, "throttle", undefined, before);
    return `the limit of “${title(worker)}”`;
  };
  undo.over = () => !works(states.value.repair);
  return undo;
}

// --- the page

/** The state of the repair as a title and a sentence. */
function summed() {
  const cluster = states.value.cluster;
  if (!cluster) return ["Asking the peers…", ""];
  const { lacking, message, whole } = cluster.redundancy ?? {};
  const told = message ? `${message.charAt(0).toUpperCase()}${message.slice(1).replace(/\.$/, "")}.` : "";
  if (whole) return ["Nothing is missing", told];
  if (cluster.epoch.kind === "joint" || states.value.ring?.pending) return ["Data moves to its new owners", told];
  return [
    lacking ? `${counted(lacking, "object")} lack${lacking === 1 ? "s" : ""} a copy` : "Repair is under way",
    told,
  ];
}

/** One kind of work. `open`: the kinds whose peers are shown.
 * @param {{value: Work}} work @param {{value: ReadonlySet<string>}} open */
function card(work, open) {
  const { worker } = work.value;
  const is_open = () => open.value.has(worker);
  const fold = () => {
    const next = new Set(open.value);
    if (!next.delete(worker)) next.add(worker);
    open.value = next;
  };
  const is_paused = () => work.value.ones.some((one) => one.state === "paused");
  return h(
    "li",
    { class: () => `work ${lookOf(work.value.judged)}` },
    h(
      "div",
      { class: "what" },
      h(
        "h2",
        {},
        h("button", { class: "bare unfold", "aria-expanded": () => String(is_open()), onclick: fold }, title(worker)),
      ),
      h("p", { class: "soft" }, WORK[worker]?.says ?? ""),
      h("p", { class: "because" }, () => work.value.judged.held_by ?? ""),
    ),
    h(
      "div",
      { class: "far" },
      h("span", { class: () => `state ${lookOf(work.value.judged)}` }, () => work.value.judged.word),
      h("span", {}, () => progress(worker, work.value.judged)),
      h("span", { class: "soft" }, () => [rate(work.value.ones), left(work.value.judged)].filter(Boolean).join(", ")),
    ),
    h(
      "div",
      { class: "acts" },
      mayAct() ? h("button", { hidden: () => !is_paused(), onclick: () => resume(worker) }, "Resume") : "",
      mayAct()
        ? menuButton(`More about ${title(worker)}`, () => [
          { name: "Pause…", icon: "pause", run: () => void pause(worker).catch(fail) },
          { name: "Start now", icon: "play", run: () => void begin(worker) },
          ...(work.value.ones.some((one) => one.per_second)
            ? [{
              name: "Remove the limit",
              icon: /** @type {const} */ ("bolt"),
              run: () => void order(worker, "throttle", undefined, 0).then(() => toast("The limit is removed"), fail),
            }]
            : []),
          { name: "Limit…", icon: "clock", run: () => void limit(work.value).catch(fail) },
        ])
        : "",
    ),
    show(h("div", { class: "each" }), () => (is_open() ? perPeer(work) : "")),
  );
}

/** Items per second of all peers together; "" if they are not working. @param {Told[]} ones */
function rate(ones) {
  const [items, working] = [sum(ones, "rate"), ones.some((one) => one.queue || typeof one.part === "number")];
  return working && items >= 0.05 ? `${items >= 10 ? count(Math.round(items)) : items.toFixed(1)}/s` : "";
}

/** @param {{value: Work}} work */
function perPeer(work) {
  const row = (/** @type {{value: Told}} */ one) => {
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, one.value.node.name),
      h(
        "td",
        {},
        h("span", { class: () => `state ${lookOf(one.value.standing)}` }, () => one.value.standing.word),
      ),
      h("td", { class: "number" }, () => progress(one.value.worker, one.value)),
      h("td", { class: "number wide" }, () => rate([one.value])),
      h("td", { class: "number wide" }, () => left(one.value)),
      h("td", { class: "number wide" }, () => `${count(one.value.done)} done, ${size(one.value.bytes)}`),
      h(
        "td",
        { class: "number" },
        mayAct()
          ? h(
            "button",
            {
              class: "bare",
              onclick: () =>
                one.value.state === "paused"
                  ? resume(one.value.worker, one.value.node.name)
                  : pause(one.value.worker, one.value.node.name).catch(fail),
            },
            () => (one.value.state === "paused" ? "Resume" : "Pause…"),
          )
          : "",
      ),
    );
  };
  return h("table", { class: "plain" }, each(h("tbody", {}), () => work.value.ones, (one) => one.node.id, row));
}

export function repair() {
  const open = signal(/** @type {ReadonlySet<string>} */ (new Set()));
  const paused = () => (states.value.repair?.workers ?? []).some((/** @type {Told} */ one) => one.state === "paused");
  const silent = () => states.value.repair?.failed ?? [];
  return [
    h(
      "header",
      { class: "heading" },
      h("div", {}, h("h1", {}, () => summed()[0]), h("p", { class: "soft" }, () => summed()[1])),
      mayAct()
        ? h(
          "div",
          { class: "acts" },
          h(
            "button",
            { onclick: () => (paused() ? resume("all") : pause("all").catch(fail)) },
            () => (paused() ? "Resume all" : "Pause all…"),
          ),
        )
        : "",
    ),
    h(
      "p",
      { class: "notice-line", hidden: () => !silent().length },
      () =>
        `No figures from ${silent().map((/** @type {Told} */ one) => one.node).slice(0, NAMED_MOST).join(", ")}${
          silent().length > NAMED_MOST ? ` and ${silent().length - NAMED_MOST} more` : ""
        }, which ${silent().length === 1 ? "does" : "do"} not answer.`,
    ),
    selfHealing(),
    each(h("ul", { class: "works" }), kinds, (work) => work.worker, (work) => card(work, open)),
  ];
}
