"""The pages by their keys. All but the first are imported when they are opened, so that the first frame appears sooner."""

from collections.abc import Callable
from functools import partial
from pkgutil import resolve_name
from typing import NamedTuple

from tui.page import Page


class PageLoader(NamedTuple):
    """A page's title in the header, and a function that imports its class."""

    title: str
    load: Callable[[], type[Page]]


_CLASSES = (
    "dashboard.overview:Overview",
    "members.peers:Peers",
    "partitions.ring:Ring",
    "members.views:Gossip",
    "background.repair:Repair",
    "logs.log:Log",
    "browser.objects:Objects",
)
PAGES = {
    number: PageLoader(name.partition(":")[2], partial(resolve_name, f"tui.{name}"))
    for number, name in enumerate(_CLASSES, 1)
}
