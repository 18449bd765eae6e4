/** Requests to the cluster. If a peer stops answering, the request goes to the next one. Errors are sentences for users.
 *
 * A request may reach two peers if the first one dies while it handles it. So each write carries an operation id, by
 * which the cluster recognises a repetition. */

import { random } from "../core/random.js";
import { signal } from "../core/signal.js";
import { answers } from "./health.js";
import { addresses, HERE, home, setMembers, stranded, switchTo } from "./members.js";
import { sentence, silence } from "./words.js";
import { noteRequest } from "./writes.js";

/** `looks`: may see the control room. `limited`: is under a policy. `sso`: signs in through a provider.
 * @typedef {{name: string, operator: boolean, looks?: boolean, tenant: string, email: string | null, phone: string | null, factors: string[], limited?: boolean, sso?: boolean}} User */
/** `stream`: resolve before the body has arrived; the reader notices if it stops. `single`: the request works only
 * once, so a second peer would refuse it. Every peer therefore gets the longer timeout of SILENT_MS from the start.
 * @typedef {{method?: string, json?: unknown, headers?: Record<string, string>, signal?: AbortSignal, pause_ms?: number, stream?: boolean, single?: boolean}} Ask */

/** A request tries all peers in two rounds, with these timeouts. If a peer is silent for that long, the page asks for
 * its health, with the same timeout. The second round gives all peers more time: the first one may have failed because
 * all of them are slow. */
const SILENT_MS = [1_000, 5_000];
/** The pause after a failed attempt to renew the pass. */
const AGAIN_MS = 20_000;
/** The header Date has whole seconds, and an answer takes time. */
export const SKEW_MS = 5_000;
/** A sign-in at another peer than the one that served the page sets no cookie, so the tab keeps its pass over reloads. */
const KEPT = "atoll-pass";
/** Where the tab keeps the ticket of `atoll dev`. */
export const DEV_TICKET = "atoll-dev";
/** For a write. The user reads it after the next sign-in. */
const INTERRUPTED = "Your session ended before the last step was finished.";
const VIEWED = /^\/v1\/(cluster|events)/;
/** Paths at which the message of an error helps a user, by code: a mail was not sent; a policy has an unknown part.
 * @type {Record<string, RegExp>} */
const TELLING = { ServiceUnavailable: /^\/v1\/auth\//, NotImplemented: /\/policy$/ };

/** The signed-in user; null if there is none, undefined while that is not known.
 * @type {import("../core/signal.js").Signal<User | null | undefined>} */
export const user = signal(/** @type {User | null | undefined} */ (undefined));
/** Whether the user may see the control room. */
export const seesCluster = () => user.value?.looks ?? false;
/** How accounts are made: "off", "open" or another value of the peers' setting. */
export const registration = signal("off");
/** Domains that the e-mail address of a new account may have; empty if all are allowed. */
export const domains = signal(/** @type {string[]} */ ([]));
/** Whether the cluster can send mails. */
export const mails = signal(false);
/** Whether nobody can sign in yet. */
export const needsOperator = signal(false);
/** Whether the peers have a master key. */
export const encrypts = signal(true);
/** Where users can sign in without a password. */
export const providers = signal(/** @type {{name: string, label: string}[]} */ ([]));
export const version = signal("");
/** How many files are being uploaded. They wait if the session ends. */
export const uploading = signal(0);
/** A short-lived credential for the session, which every peer accepts; "" without a session. */
let pass = sessionStorage.getItem(KEPT) ?? "";
/** A credential with which operators can still see the cluster while no quorum can check their session. */
let view = "";
let renew_at = 0;
/** When the pass expires, in milliseconds since 1970. */
let ends_at = 0;
/** @type {Promise<void> | null} */
let renewing = null;
/** How far the peers' clock is ahead of the browser's; 0 within SKEW_MS. */
let ahead_ms = 0;
/** The time by the peers' clock, to compare with times that they tell. */
export const peersNow = () => Date.now() + ahead_ms;

/** A failed request. `code` is the API's error code, and `more` the whole error. If no peer answered, `code` is "" and
 * `status` is 0. */
export class Problem extends Error {
  /** @param {string} message @param {string} code @param {number} status @param {Record<string, unknown>} [more] */
  constructor(message, code, status, more = {}) {
    super(message);
    this.code = code;
    this.status = status;
    this.more = more;
  }
}

/** `explain` may put a refusal in better words.
 * @type {{explain: (error: Problem, path: string, json: any, method: string) => Promise<Problem>}} */
export const refusals = { explain: (error) => Promise.resolve(error) };

/** Sends one request to one peer. Resolves to the whole answer; if it is a stream, as soon as it begins. Aborts if the
 * peer is silent and does not answer `/health` either, or if another request has moved the page to another peer.
 * @param {string} url @param {string} path @param {RequestInit} options @param {number} silent_ms @param {boolean} stream @param {AbortSignal} [ended] */
async function once(url, path, options, silent_ms, stream, ended) {
  const stop = new AbortController();
  const signal = ended ? AbortSignal.any([stop.signal, ended]) : stop.signal; // `ended` also aborts a body that is still arriving
  const from = home.value;
  let heard = 0;
  const watch = setInterval(async () => {
    const before = heard;
    const given_up = (url === from && home.value !== from) || !(await answers(url, silent_ms));
    if (given_up && heard === before) stop.abort(); // bytes may have arrived while `/health` was asked
  }, silent_ms);
  try {
    const answer = await fetch(url + path, { ...options, signal, credentials: "same-origin", cache: "no-store" });
    heard += 1;
    const ahead = Date.parse(answer.headers.get("date") ?? "") - Date.now();
    if (!Number.isNaN(ahead)) ahead_ms = Math.abs(ahead) < SKEW_MS ? 0 : ahead;
    return stream ? answer : await whole(answer, () => (heard += 1));
  } finally {
    heard += 1;
    clearInterval(watch);
  }
}

/** The same answer, once its whole body has arrived.
 * @param {Response} answer @param {() => void} heard Called for each piece. */
async function whole(answer, heard) {
  const reader = answer.body?.getReader();
  const pieces = [];
  for (let next = await reader?.read(); next?.value; next = await reader?.read()) {
    pieces.push(next.value);
    heard();
  }
  return new Response(pieces.length ? new Blob(pieces) : null, answer);
}

/** Sends a request to one peer after the other until one handles it. A peer that is silent or answers 503 is skipped.
 * Throws Problem. After a 401 the page shows the sign-in.
 * @param {string} path @param {Ask} [ask] @returns {Promise<Response>} */
export async function request(
  path,
  { method = "GET", json, headers = {}, signal: ended, pause_ms = 400, stream = false, single = false } = {},
) {
  if (pass && path !== "/v1/console") {
    if (Date.now() > renew_at) {
      renew_at = Date.now() + AGAIN_MS;
      renewing = renewPass().catch(() => {});
    }
    if (Date.now() > ends_at) await renewing; // the page slept: requests with an expired pass would end the session here
  }
  const sent = new Headers(headers);
  const sent_pass = pass;
  if (pass && !sent.has("authorization")) sent.set("authorization", `Bearer ${pass}`);
  if (method !== "GET") sent.set("x-atoll-operation", random(8));
  else if (view && VIEWED.test(path)) sent.set("x-atoll-view", view);
  /** @type {RequestInit} */
  const options = { method, headers: sent };
  if (json !== undefined) {
    sent.set("content-type", "application/json");
    options.body = JSON.stringify(json);
  }
  let last = new Problem(silence(), "", 0);
  for (const [round, first_ms] of SILENT_MS.entries()) {
    const silent_ms = single ? Math.max(...SILENT_MS) : first_ms;
    const from = home.value;
    let silent = false;
    for (const url of addresses()) {
      ended?.throwIfAborted();
      let answer;
      try {
        answer = await once(url, path, options, silent_ms, stream, ended);
      } catch {
        ended?.throwIfAborted();
        silent ||= url === from;
        continue;
      }
      stranded.value = false;
      if (answer.ok) noteRequest(method, path, json);
      if (silent || answer.status !== 503) switchTo(from, url, silent);
      if (answer.ok) return answer;
      last = await problem(answer, path);
      // At /v1/console, 401 may only mean that the pass has expired. A late answer does not end a newer session.
      if (answer.status === 401 && path !== "/v1/console" && pass === sent_pass) user.value = null;
      if (last.code === "SessionEnded" && method !== "GET") last = new Problem(INTERRUPTED, "Interrupted", 401);
      if (answer.status !== 503) throw await refusals.explain(last, path, json, method);
    }
    if (round + 1 < SILENT_MS.length) await new Promise((go) => setTimeout(go, pause_ms));
  }
  stranded.value = !last.status;
  throw last;
}

/** The error for a refused request. @param {Response} answer @param {string} path */
async function problem(answer, path) {
  const told = await answer.json().then(
    (body) => body.error ?? {},
    () => ({}),
  );
  const code = String(told.code ?? "");
  const message = String(told.message || `the server answers ${answer.status}`);
  const text = sentence(message, TELLING[code]?.test(path) ? "" : code);
  return new Problem(text, code, answer.status, told);
}

/** Like `request`; resolves to the JSON of the answer, null if it has none.
 * @param {string} path @param {Ask} [ask] @returns {Promise<any>} */
export async function ask(path, ask = {}) {
  const answer = await request(path, ask);
  return answer.status === 204 ? null : answer.json();
}

/** Learns who has signed in, and gets a new pass. With a token, uses that session from now on. @param {string} [token] */
export async function renewPass(token) {
  const headers = token || pass ? { authorization: `Bearer ${token || pass}` } : undefined;
  let told;
  try {
    told = await ask("/v1/console", { method: "POST", json: {}, headers });
  } catch (error) {
    if (!(error instanceof Problem && error.status === 401)) throw error;
    pass = "";
    told = await ask("/v1/console", { method: "POST", json: {} });
  }
  pass = told.pass ?? "";
  const lacks_cookie = token ? home.value !== HERE : sessionStorage.getItem(KEPT) !== null;
  if (pass && lacks_cookie) sessionStorage.setItem(KEPT, pass);
  else sessionStorage.removeItem(KEPT);
  if (token || !told.user?.operator) sessionStorage.removeItem(DEV_TICKET);
  view = told.view ?? "";
  ends_at = Date.now() + told.pass_for_s * 1000;
  renew_at = Date.now() + (told.pass_for_s * 1000) / 2;
  setMembers(told.members);
  registration.value = told.registration;
  domains.value = told.domains ?? [];
  mails.value = told.mails ?? true;
  needsOperator.value = told.needs_operator ?? false;
  encrypts.value = told.encrypts ?? true;
  if (JSON.stringify(providers.value) !== JSON.stringify(told.providers ?? [])) providers.value = told.providers ?? [];
  version.value = told.version;
  if (JSON.stringify(user.value) !== JSON.stringify(told.user)) user.value = told.user;
}

/** `agreed` may ask the user before the session ends. */
export const leaving = { agreed: () => Promise.resolve(true) };

/** Ends the session and loads the page again, so that no data of the user stays. Throws Problem if no peer could end the
 * session. */
export async function signOut() {
  if (!(await leaving.agreed())) return;
  await ask("/v1/auth/logout", { method: "POST" }).catch((error) => {
    if (error.status !== 401) throw error; // 401: it has ended already
  });
  await ask("/v1/console", { method: "POST", json: { leave: "yes" } }).catch(() => {});
  location.assign(`${home.value}/`);
}

/** What the upload worker needs for its requests. */
export const credentials = () => ({ bearer: pass, origins: addresses() });

/** The path of a bucket, or of a part of it. @param {string} bucket @param {...string} rest */
export const at = (bucket, ...rest) => `/v1/buckets/${[bucket, ...rest].map(encodeURIComponent).join("/")}`;

/** The path of an object, or of one version of it. Browsers resolve `.` and `..` in a path, so these keys go into the
 * query.
 * @param {string} bucket @param {string} key @param {string} [version] */
export const object = (bucket, key, version) =>
  /^\.\.?$/.test(key)
    ? at(bucket, "objects", "") + query({ key, version })
    : at(bucket, "objects", key) + query({ version });

/** A query string of the values that are given; "" if none is.
 * @param {Record<string, string | number | undefined>} values */
export function query(values) {
  const given = Object.entries(values).filter(([, value]) => value !== undefined && value !== "");
  return given.length ? `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}` : "";
}
