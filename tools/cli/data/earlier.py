"""The option `--at` of `ls` and `get`: objects as they were at an earlier time."""

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from typing import Any

import click

from atoll.client.model import ObjectInfo, Page, Prefix
from atoll.client.sync import Client
from atoll.errors import NotFound
from tools.clikit.moments import PastTime, moment_text
from tools.clikit.output import clean
from tools.clikit.session import note


def at_time[F: Callable[..., Any]](command: F) -> F:
    text = "As it was then, in a bucket with versions: 'yesterday 18:00', '2h ago', 2026-12-24T18:00 (local)."
    return click.option("--at", type=PastTime(), help=text)(command)


class Warnings:
    """Prints each warning of a peer once, although every page repeats it."""

    MAX_REMEMBERED = 1000

    def __init__(self, say: Callable[[str], None] = note) -> None:
        self._say = say
        self._printed: set[str] = set()

    def tell(self, warnings: Iterable[str]) -> None:
        for warning in warnings:
            if warning not in self._printed:
                self._say(clean(f"warning: {warning}"))
                if len(self._printed) < self.MAX_REMEMBERED:
                    self._printed.add(warning)


class Earlier:
    """A bucket as it was at an earlier time. The constructor prints how the time was understood."""

    def __init__(self, client: Client, bucket: str, at: datetime, say: Callable[[str], None] = note) -> None:
        self._client, self._bucket, self._at = client, bucket, at
        self._say = say
        self._warnings = Warnings(say)
        self.missing = 0
        """How many objects of that time `entries` could not list."""
        self._last_missing_key = ""
        say(f"as of {moment_text(at)}")

    def entries(
        self,
        prefix: str,
        delimiter: str | None = None,
        after: str | None = None,
        page_limit: int | None = None,
        *,
        metadata: bool = False,
    ) -> Iterator[ObjectInfo | Prefix]:
        """List like `Client.list`, and print warnings and missing objects. A second listing does not repeat them."""
        while True:
            page = self._page(prefix, delimiter, after, page_limit, metadata)
            for key, why in page.missing.items():
                if key > self._last_missing_key:
                    self.missing, self._last_missing_key = self.missing + 1, key
                    self._say(clean(f"atoll: {why}"))
            yield from page.entries()
            if page.next is None:
                return
            after = page.next

    def find(self, key: str) -> ObjectInfo:
        """The object that had this key. Raises NotFound, or Denied if the caller may not read its new name."""
        page = self._page(key, None, None, 1)  # a key sorts before all others that begin with it
        if page.objects and page.objects[0].key == key:
            return page.objects[0]
        if key in page.missing:
            raise page.missing[key]
        name = f"{self._bucket}/{key}"
        if self._page(key.removesuffix("/") + "/", None, None, 1).objects:
            raise NotFound(f"{name} was a folder then; give -r for everything in it", code="NoSuchKey")
        raise NotFound(
            f"there was no {name} then; `atoll versions` lists what is kept of it", code="NoSuchKey"
        )

    def _page(
        self, prefix: str, delimiter: str | None, after: str | None, limit: int | None, metadata: bool = False
    ) -> Page:
        page = self._client.list_page(
            self._bucket,
            prefix,
            delimiter=delimiter,
            after=after,
            limit=limit,
            metadata=metadata,
            at=self._at,
        )
        self._warnings.tell(page.warnings)
        return page
