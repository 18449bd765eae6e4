/** Swipes in a viewer. The page of a link contains this file, so it imports nothing. */

const SWIPE_PX = 60;

/** Calls `turn` after a swipe to the side. @param {(step: number) => void} turn */
export function swipes(turn) {
  /** @type {Touch | undefined} */
  let from;
  return {
    ontouchstart: (/** @type {TouchEvent} */ { touches }) => (from = touches.length === 1 ? touches[0] : undefined),
    ontouchend(/** @type {TouchEvent} */ { changedTouches: [to] }) {
      if (!from || !to || (visualViewport?.scale ?? 1) > 1.05) return; // a zoomed picture is being moved
      const [x, y] = [to.clientX - from.clientX, to.clientY - from.clientY];
      if (Math.abs(x) > Math.max(SWIPE_PX, Math.abs(y))) turn(x < 0 ? 1 : -1);
    },
  };
}
