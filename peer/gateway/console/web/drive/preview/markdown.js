/** Shows Markdown. A peer parses it into a tree (`peer/gateway/console/previews/markdown.py`), of which only known elements are made.
 * Nothing is loaded from another site, so the author of a file cannot learn who reads it. */

import { h } from "../../core/dom.js";
import { icon } from "../../core/icons.js";
import { to } from "../../core/route.js";
import { ask } from "../../link/api.js";
import { signed } from "../download/download.js";
import { previewOf } from "./pictures.js";
import { anchorOf, targetOf } from "./targets.js";

/** @typedef {string | [string, Record<string, any>, any[]]} Part */
/** The file that holds the Markdown. @typedef {{bucket: string, key: string}} Source */

const PLAIN = new Set("p ul li blockquote strong em s code br hr thead tbody tr".split(" "));
const PICTURES_MOST = 100;

/** @param {string} bucket @param {import("../listing/names.js").Entry} entry @returns {Promise<Part[]>} */
export function treeOf(bucket, entry) {
  return ask(previewOf(bucket, entry.key, "large")).catch((error) => {
    if (error.status === 415) throw new Error("It is too large or too complex to be formatted.");
    throw error;
  });
}

/** @param {Part[]} tree @param {Source} [source] Without it, links and pictures are only text. */
export function rendered(tree, source) {
  /** @type {Map<string, HTMLElement>} */
  const headings = new Map();
  /** @type {{key: string, place: HTMLElement, alt: string}[]} */
  const pictures = [];

  /** @param {string} address @param {Node[]} inner */
  function link(address, inner) {
    const target = source && targetOf(address, source.key);
    if (!target) return h("span", {}, inner);
    if ("url" in target) {
      return h("a", { href: target.url, title: target.url, target: "_blank", rel: "noopener noreferrer" }, inner);
    }
    if ("key" in target) return h("a", { href: to(source.bucket, ...target.key.split("/")) }, inner);
    const jump = (/** @type {Event} */ event) => {
      event.preventDefault();
      headings.get(target.anchor)?.scrollIntoView();
    };
    return h("a", { href: location.hash, onclick: jump }, inner);
  }

  /** @param {string} address @param {string} alt @param {boolean} linked Whether a link is around it. */
  function picture(address, alt, linked) {
    const target = source && targetOf(address, source.key);
    const place = h(
      "span",
      { class: "unloaded", title: `Not loaded: ${address.slice(0, 200)}` },
      icon("image"),
      alt || "Picture",
    );
    if (target && "key" in target && pictures.length < PICTURES_MOST) pictures.push({ key: target.key, place, alt });
    return target && "url" in target && !linked ? link(address, [place]) : place;
  }

  /** @param {Part} part @param {boolean} linked @returns {Node} */
  function made(part, linked) {
    if (typeof part === "string") return new Text(part);
    const [tag, told, children] = part;
    const inner = children.map((child) => made(child, linked || tag === "a"));
    const around = (/** @type {string} */ name, props = {}) =>
      inner.reduce((all, one) => (all.appendChild(one), all), h(name, props));
    if (PLAIN.has(tag)) return around(tag, { dir: tag === "p" || tag === "ul" ? "auto" : null });
    if (tag === "a") return link(String(told.href), [around("span")]);
    if (tag === "img") return picture(String(told.src), String(told.alt), linked);
    if (tag === "ol") return around(tag, { start: Number(told.start ?? 1), dir: "auto" });
    if (tag === "pre") return around(tag, { tabindex: 0 });
    if (tag === "table") return h("div", { class: "across", tabindex: 0 }, around(tag));
    if (tag === "th" || tag === "td") return around(inner.length ? tag : "td", { "data-align": told.align });
    if (tag === "task") {
      return h(
        "span",
        { class: "box", role: "img", "aria-label": told.done ? "Done" : "To do" },
        told.done ? icon("check") : "",
      );
    }
    return /^h[1-6]$/.test(tag) && inner.length ? heading(around("div"), Number(tag[1])) : around("span");
  }

  /** The levels of the headings that the next one may be below. @type {number[]} */
  let above = [];
  /** For screen readers, headings continue the viewer's title without gaps. @param {Node} node @param {number} level */
  function heading(node, level) {
    const element = /** @type {HTMLElement} */ (node);
    above = [...above.filter((one) => one < level), level];
    Object.assign(element, {
      role: "heading",
      ariaLevel: Math.min(6, above.length + 2),
      className: `level-${level}`,
      dir: "auto",
    });
    const anchor = anchorOf(element.textContent ?? "");
    if (!headings.has(anchor)) headings.set(anchor, element);
    return element;
  }

  const article = h("div", { class: "rendered" });
  for (const part of tree) article.append(made(part, false));
  if (source && pictures.length) load(source.bucket, pictures).catch(() => {}); // their descriptions stay
  return article;
}

/** Shows the pictures that are files of the same drive.
 * @param {string} bucket @param {{key: string, place: HTMLElement, alt: string}[]} pictures */
async function load(bucket, pictures) {
  const urls = await signed(bucket, pictures.map(({ key }) => ({ key })));
  for (const [at, { place, alt }] of pictures.entries()) {
    const shown = h("img", { src: urls[at], alt, loading: "lazy", onerror: () => shown.replaceWith(place) });
    place.replaceWith(shown);
  }
}
