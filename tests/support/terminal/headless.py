"""Runs a headless Textual app without its waits for the next frame, and without painting frames that nobody looks at."""

import asyncio
import gc
import selectors
import time
from collections.abc import Coroutine
from typing import Any
from unittest.mock import patch

from textual._compositor import Compositor
from textual._wait import SLEEP_IDLE
from textual.css.stylesheet import Stylesheet

SKIPPED_S = 0.025
"""Textual waits 1/60 s for a frame, and 1/50 s to see whether it is idle. Longer waits take real time, so that the deadlines
of a real client mean what they say."""


class _Skipping(selectors.DefaultSelector):
    """A clock that counts waiting but not computing, so that a slow machine draws the same frames. Skips short waits."""

    now_s = 0.0
    turns = 0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self.turns += 1
        began_s = time.monotonic()
        is_short = timeout is not None and timeout <= SKIPPED_S
        if not (ready := super().select(0 if is_short else timeout)):
            self.now_s += timeout or 1e-6
        elif not is_short:
            self.now_s += time.monotonic() - began_s
        return ready


_render_update = Compositor.render_update


def _only_screenshots(compositor: Compositor, full: bool = False, **options: Any) -> object:
    return _render_update(compositor, full, **options) if full else None


_parse_rules = Stylesheet._parse_rules
_rules: dict[object, Any] = {}


def _parsed_once(sheet: Stylesheet, *source: Any, **options: Any) -> Any:
    """Textual parses all its style sheets anew for each app."""
    key = source, frozenset(options.items()), frozenset(sheet._variables.items())
    if key not in _rules:
        _rules[key] = _parse_rules(sheet, *source, **options)
    return _rules[key]


def run_quickly(main: Coroutine[Any, Any, None]) -> None:
    """Like `asyncio.run`. Widgets are rendered only when a test reads the screen."""
    clock = _Skipping()
    loop = asyncio.SelectorEventLoop(clock)
    with (
        patch.object(loop, "time", lambda: clock.now_s),
        asyncio.Runner(loop_factory=lambda: loop) as runner,
        patch("textual._time.get_time", loop.time),
        patch("textual._wait.monotonic", loop.time),
        # A pilot's pause ends when the loop turns only for the pilot, however fast the processor is.
        patch("textual._wait.process_time", lambda: clock.turns * SLEEP_IDLE / 3.5),
        patch.object(Compositor, "render_update", _only_screenshots),
        patch.object(Stylesheet, "_parse_rules", _parsed_once),
    ):
        gc.disable()  # most of an app's objects live as long as it does
        try:
            runner.run(main)
        finally:
            gc.enable()
