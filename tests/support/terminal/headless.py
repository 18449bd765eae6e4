"""Runs a headless Textual app without its waits for the next frame, and without painting frames that nobody looks at."""

from __future__ import annotations

import asyncio
import selectors
import time
from collections.abc import Coroutine
from typing import Any
from unittest.mock import patch

from textual._compositor import Compositor
from textual.css.stylesheet import Stylesheet

SKIPPED_S = 0.025
"""Textual waits 1/60 s for a frame, and 1/50 s to see whether it is idle. Longer waits take real time, so that the deadlines
of a real client mean what they say."""


class _Skipping(selectors.DefaultSelector):
    """Where nothing is ready and the next timer is near, moves the clock instead of waiting."""

    ahead_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout is None or timeout > SKIPPED_S:
            return super().select(timeout)
        if not (ready := super().select(0)):
            self.ahead_s += timeout
        return ready


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._skipping = _Skipping()
        super().__init__(self._skipping)

    def time(self) -> float:
        return time.monotonic() + self._skipping.ahead_s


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
    with (
        asyncio.Runner(loop_factory=_Loop) as runner,
        patch("textual._time.get_time", runner.get_loop().time),
        patch.object(Compositor, "render_update", _only_screenshots),
        patch.object(Stylesheet, "_parse_rules", _parsed_once),
    ):
        runner.run(main)
