/** Tells whether a share link still works, what it opens, and from where it can be opened. */

import { user as me } from "../../link/api.js";

/** @typedef {{user?: string, group?: string}} Recipient */
/** A link as the API describes it, or with `to` a share with people. That of another `user` has no `url`.
 * @typedef {{id: string, url: string, user?: string, to?: Recipient, edit?: boolean, files_gone?: boolean, other_tenant?: boolean, bucket: string, key?: string, prefix?: string, version?: string | null, expires: string | null, password: boolean, downloads: number | null, used: number | null, receive?: number, received?: number}} Link */

const PRIVATE = /^(10\.|192\.168\.|169\.254\.|172\.(1[6-9]|2\d|3[01])\.|\[f[cde])/;

/** Why a link does not work any more; "" while it works.
 * @param {Link} link @param {number} [now] @returns {"files gone" | "expired" | "used up" | ""} */
export function whyEnded({ expires, downloads, used, files_gone }, now = Date.now()) {
  if (files_gone) return "files gone";
  if (expires && Date.parse(expires) <= now) return "expired";
  return downloads && (used ?? 0) >= downloads ? "used up" : "";
}

/** From where a link can be opened; "" if from everywhere.
 * @param {string} url @returns {"on this computer" | "in your network" | ""} */
export function reachOf(url) {
  const { hostname } = new URL(url);
  if (hostname === "localhost" || hostname === "[::1]" || hostname.startsWith("127.")) return "on this computer";
  const is_name = !/^[\d.]+$|^\[/.test(hostname);
  if (
    PRIVATE.test(hostname) ||
    (is_name && (!hostname.includes(".") || /\.(local|lan|internal|home\.arpa)$/.test(hostname)))
  ) {
    return "in your network";
  }
  return "";
}

/** The key or prefix of a link. @param {Pick<Link, "key" | "prefix">} link */
export const targetOf = (link) => link.key ?? link.prefix ?? "";

/** Whether a link shows what has this key now, or all that is below it.
 * @param {Pick<Link, "key" | "prefix" | "version" | "receive">} link @param {string} key */
export const opens = (link, key) =>
  link.prefix === undefined
    ? link.key === key && (link.version ?? "null") === "null"
    : !link.receive && key.startsWith(link.prefix);

/** "bob", "the group family", or in another tenant "the group cousins/kids". @param {Recipient} to */
export function recipient({ user, group = "" }) {
  const [tenant, name] = group.split("/");
  return user ?? `the group ${tenant === me.value?.tenant ? name : group}`;
}

/** Says through which other share the recipient of `share` can still view its files, or with `edit` change them; "" if
 * there is none. Only operators can see who is in a group.
 * @param {Link} share @param {Link[]} working The shares in its drive. @param {(link: Link) => string} nameOf */
export function keptAccess(share, working, nameOf, edit = false) {
  const who = recipient(share.to ?? {});
  const others = working
    .filter((one) => one.to && one.id !== share.id && opens(one, targetOf(share)) && (one.edit || !edit))
    .sort((a, b) => Number(b.edit) - Number(a.edit));
  const kept = others.find((one) => recipient(one.to ?? {}) === who) ??
    others.find((one) => share.to?.user && one.to?.group);
  if (!kept) return "";
  const holder = recipient(kept.to ?? {});
  const subject = holder === who ? who.replace(/^the /, "The ") : `If ${who} is in ${holder}, ${who}`;
  const whose = kept.user ? `${kept.user}'s` : "your";
  return `${subject} can still ${kept.edit ? "edit" : "view"} this, through ${whose} share of “${nameOf(kept)}”.`;
}

/** The subject of a sentence on who sees something. @param {Link} link @param {string} name Of what is shared, in quotes. */
export const audience = ({ to }, name) =>
  to ? `${recipient(to).replace(/^the /, "The ")}, with whom ${name} is shared,` : `Whoever has the link to ${name}`;

/** The subject of a sentence on the end of a link or share.
 * @param {{user?: string | null, to?: Recipient | null}} link @param {string} name Of what is shared, in quotes. */
export const called = ({ user, to }, name) =>
  to ? `Sharing ${name} with ${recipient(to)}` : `${user ? `The link of ${user}` : "Your link"} to ${name}`;
