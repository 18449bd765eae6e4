"""The pages by their keys. All but the first are imported when they are opened, so that the first picture appears sooner."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pkgutil import resolve_name
from typing import NamedTuple

from tui.page import Page


class PageLoader(NamedTuple):
    """A page's title in the header, and a function that imports its class."""

    title: str
    load: Callable[[], type[Page]]


PAGES = {
    number: PageLoader(title, partial(resolve_name, f"tui.{title.lower()}:{title}"))
    for number, title in enumerate(("Overview", "Peers", "Ring", "Views", "Repair", "Log", "Objects"), 1)
}
