/** Keyboard shortcuts of the page that is shown. `?` lists them (`ui/help.js`). */

/** Without `run`, the shortcut is only listed: the element that has the focus handles the key.
 * @typedef {{key: string, does: string, run?: () => void}} Shortcut */

/** If two have the same key, the newer one counts. @type {Shortcut[]} */
const known = [];
/** These work even while a text field has the focus. */
const ALWAYS = new Set(["ctrl+k"]);
const mac = /mac|iphone|ipad/i.test(globalThis.navigator?.platform ?? "");

/** Registers a shortcut until the returned function is called.
 * @param {string} key As in KeyboardEvent.key, `Ctrl+K` with Control. @param {string} does @param {() => void} [run] */
export function shortcut(key, does, run) {
  const one = { key, does, run };
  known.push(one);
  return () => {
    const at = known.indexOf(one);
    if (at >= 0) known.splice(at, 1);
  };
}

/** The shortcuts that work now, the newest first. */
export const shortcuts = () => known.toReversed();

const NAMES = /** @type {Record<string, string>} */ ({ ArrowDown: "↑ ↓", Escape: "Esc", " ": "Space" });

/** A key as it is written on the keyboard. @param {string} key */
export const keyName = (key) => NAMES[key] ?? (mac ? key.replace("Ctrl+", "⌘ ") : key.replace("+", " "));

/** Whether typed letters go into this element, so that they are no shortcuts. @param {EventTarget | null} target */
export const isTyping = (target) =>
  target instanceof HTMLElement && target.matches("input, textarea, select, [contenteditable]");

globalThis.addEventListener("keydown", (event) => {
  if (event.defaultPrevented || event.altKey || document.querySelector("dialog[open], :popover-open")) return;
  const control = event.ctrlKey || event.metaKey;
  const pressed = `${control ? "ctrl+" : ""}${event.key.toLowerCase()}`;
  if (isTyping(event.target) && !ALWAYS.has(pressed)) return;
  const found = known.findLast((one) => one.run && one.key.toLowerCase() === pressed);
  if (!found) return;
  event.preventDefault();
  found.run?.();
});
