"""The pages by their keys. All but the first are imported when they are opened, so that the first picture appears sooner."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from importlib import import_module
from typing import cast

from tui.overview import Overview
from tui.page import Page


@dataclass(frozen=True, slots=True)
class PageLoader:
    """A page's title in the header, and a function that imports its class."""

    title: str
    load: Callable[[], type[Page]]


def _imported(title: str, module: str, name: str = "") -> PageLoader:
    """A page whose class `name` (default: `title`) is imported from `module` when the page is opened."""

    def load() -> type[Page]:
        """Import the module, and return the page's class."""
        return cast("type[Page]", getattr(import_module(module), name or title))

    return PageLoader(title, load)


PAGES: dict[int, PageLoader] = {
    1: PageLoader(Overview.TITLE, lambda: Overview),
    2: _imported("Peers", "tui.peers"),
    3: _imported("Ring", "tui.ring"),
    4: _imported("Views", "tui.views"),
    5: _imported("Repair", "tui.repair", "RepairPage"),
    6: _imported("Log", "tui.log"),
    7: _imported("Objects", "tui.objects"),
}
