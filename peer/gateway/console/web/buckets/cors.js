/** The row and the form for CORS rules. */

import { duration, listed } from "../core/format.js";
import { signal } from "../core/signal.js";
import { field } from "../ui/dialog.js";
import { area, pair, PLAIN, someOf } from "../ui/fields.js";
import { change } from "./change.js";
import { linesOf, numberIn, othersStay, replaced, setting } from "./plan.js";

/** @typedef {{id?: string, origins: string[], methods: string[], headers?: string[], exposed?: string[], max_age_s?: number}} Rule */
/** @typedef {import("./change.js").Shown} Shown */

const METHODS = ["GET", "HEAD", "PUT", "POST", "DELETE"];
const MAX_AGE_S = 999_999_999;
const SITE = /^([^\s,;]+:\/\/[^\s/,;]+|\*[^\s/,;]*|null)\/?$/;
const HEADER = /^[\w!#$%&'*+.^`|~?-]+$/;
const NOT_ASCII = /[^\0-~]/;

/** A part of a host name as in DNS: `bücher` is `xn--bcher-kva`. One with a wildcard has no such form.
 * @param {string} label */
const inAscii = (label) =>
  NOT_ASCII.test(label) && !/[*?]/.test(label) ? URL.parse(`http://${label}`)?.hostname ?? label : label;

/** The origin in ASCII, with a scheme, and without a path or the scheme's default port, as in cors_origins.py.
 * @param {string} origin */
function asBrowsersSend(origin) {
  const [, given = "", typed = ""] = origin.trim().match(/^(?:(.*?):\/\/)?([^/#,;\s]*)/) ?? [];
  const host = typed.replace(/[^.:]+/g, inAscii);
  const likely = /^(localhost|127\.0\.0\.1)\b|:80$/.test(host) ? "http" : "https";
  const scheme = given || (/^(null$|[a-z-]*\*)/i.test(host) ? "" : likely); // a leading * covers the scheme
  return (scheme && `${scheme}://`) + host.replace(scheme.toLowerCase() === "http" ? /:80$/ : /:443$/, "");
}

/** A site as browsers send it. Any other text stays, and is refused. @param {string} typed */
const siteIn = (typed) => (SITE.test(typed) ? asBrowsersSend(typed) : typed);

/** Why a rule cannot be saved; "" if it can. What `old` has already is not judged.
 * @param {Rule} rule @param {Rule | null} old */
function mistakeIn(rule, old) {
  const added = (/** @type {"origins" | "headers" | "exposed"} */ list) =>
    (rule[list] ?? []).filter((one) => !old?.[list]?.includes(one));
  if (!rule.origins.length || !rule.methods.length) return "Name a site, and choose a method.";
  for (const site of added("origins")) {
    if (/[,;\s]/.test(site)) return "Write each site on a line of its own, without commas or spaces.";
    if (!SITE.test(site)) return `“${site}” is not a site. Write it as “${asBrowsersSend(site)}”.`;
    if (NOT_ASCII.test(site)) return `“${site}” is not a site. Write it as the browser's address bar shows it.`;
  }
  const odd = [...added("headers"), ...added("exposed")].find((one) => !HEADER.test(one));
  if (odd) return `“${odd}” is not the name of a header. Write only names, such as Content-Type.`;
  const pattern = added("exposed").find((one) => one !== "*" && /[*?]/.test(one));
  if (pattern) return `Browsers take “${pattern}” literally. Name each header that pages may read, or write * alone.`;
  const age_s = rule.max_age_s ?? 0;
  return Number.isNaN(age_s) || age_s > MAX_AGE_S ? `Type a whole number of seconds, up to ${MAX_AGE_S}.` : "";
}

/** @param {Rule} rule */
function words({ origins, methods, headers, exposed, max_age_s }) {
  const sent = !headers ? "" : headers.includes("*") ? " with any header" : ` with the headers ${listed(headers)}`;
  return `Pages of ${origins.includes("*") ? "any site" : listed(origins)} may send ${listed(methods)}${sent}.` +
    (exposed ? ` They may read ${listed(exposed)}.` : "") +
    (max_age_s ? ` Browsers remember this for ${duration(max_age_s)}.` : "") +
    origins.filter((one) => asBrowsersSend(one) !== one)
      .map((one) => ` “${one}” never matches: browsers send it as “${asBrowsersSend(one)}”.`).join("");
}

/** @param {import("./known.js").Known} known @param {Rule | null} old @param {Rule | null} rule @returns {import("./plan.js").Plan} */
function plan({ bucket, set }, old, rule) {
  const rules = replaced(set.cors?.rules ?? [], old, rule);
  if ("wrong" in rules) return rules;
  const json = rules.length ? { rules } : null;
  const says = rule
    ? [words(rule), "This gives no rights: requests still need a signature, or a public bucket."]
    : [`This ends: ${old && words(old)}`];
  says.push(...othersStay(rules.length - Number(Boolean(rule))));
  return { says, json, command: setting(json, "cors", bucket.name) };
}

/** @param {Shown} shown @param {Rule | null} old */
function edit(shown, old) {
  const text = (/** @type {string[] | undefined} */ lines) => signal(lines?.join("\n") ?? "");
  const [origins, headers, exposed] = [text(old?.origins), text(old ? old.headers : ["*"]), text(old?.exposed)];
  const methods = signal(old?.methods ?? ["GET", "HEAD"]);
  const age = signal(String(old?.max_age_s ?? ""));
  const form = [
    area("Sites", origins, { autofocus: true, placeholder: "https://app.example.org" }, "One on each line; * for any."),
    someOf("Methods", methods, METHODS.map((one) => [one]), "inline"),
    pair(area("Headers that pages may send", headers), area("Headers that pages may read", exposed)),
    pair(field("Seconds for which browsers remember it", age, { ...PLAIN, inputmode: "numeric" })),
  ];
  return change(shown, "cors", { title: old ? "Change a CORS rule" : "New CORS rule", form }, (known) => {
    const names = (/** @type {string} */ text) => text.match(/[^\s,;]+/g) ?? undefined;
    const rule = {
      ...old,
      origins: linesOf(origins.value, old?.origins).map((one) => old?.origins.includes(one) ? one : siteIn(one.trim())),
      methods: methods.value,
      headers: names(headers.value),
      exposed: names(exposed.value),
      max_age_s: numberIn(age.value),
    };
    const wrong = mistakeIn(rule, old);
    if (wrong) return { wrong };
    return plan(known, old, rule);
  });
}

/** @type {import("./one.js").Row} */
export const CORS = {
  title: "CORS",
  settings: ["cors"],
  state: ({ set }) => (set.cors ? "" : "None. Scripts of other sites cannot read this bucket's answers."),
  items: ({ set }) =>
    (set.cors?.rules ?? []).map((/** @type {Rule} */ rule) => ({ rule, words: words(rule), name: rule.id })),
  rules: { edit, remove: (known, old) => plan(known, old, null) },
};
