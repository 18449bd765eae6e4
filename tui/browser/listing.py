"""The contents of one place in the object browser: all buckets, or what lies below a prefix, page by page. No I/O.

PAGE-1  A listing is never loaded whole: the next page is requested when its end comes near, up to `KEPT` entries in all.
PAGE-2  Keys are data: they are shown escaped (tui/clean.py), and relative to the current prefix.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING

from tui.clean import clean_name
from tui.model import DASH, size_words
from tui.widgets.rows import Cell, Column

if TYPE_CHECKING:
    from atoll.client import BucketInfo, ObjectInfo, Page, UsageInfo

PAGE = 200
KEPT = 10_000
REFRESH_S = 5.0
DELIMITER = "/"
ITSELF = "(this very name)"
"""Shown for a key that is equal to the current prefix."""


@dataclass(frozen=True, slots=True)
class Item:
    """A row. `name` is the full name of the bucket, prefix or key; `shown` is the name as it is displayed."""

    kind: str
    name: str
    shown: str
    unicode: bool
    object: ObjectInfo | None = None
    bucket: BucketInfo | None = None
    usage: UsageInfo | None = None


@dataclass(slots=True)
class Listing:
    """One place: all buckets if `bucket` is None, else what lies below `prefix`.

    `next` is where the following page begins, None at the end. `at` (wall clock) and `at_s` (monotonic) are when the
    first page was requested. `cursor` is the name of the row to return to.
    """

    bucket: str | None = None
    prefix: str = ""
    filter: str = ""
    items: list[Item] = field(default_factory=list)
    next: str | None = None
    asked: bool = False
    loading: bool = False
    error: str = ""
    at: datetime | None = None
    at_s: float = 0.0
    cursor: str = ""

    @property
    def has_more(self) -> bool:
        return self.next is not None and len(self.items) < KEPT

    @property
    def refresh_s(self) -> float:
        """The pause between two refreshes. It grows with the list, so that a long one costs the cluster no more."""
        return REFRESH_S * max(1, len(self.items) / PAGE)

    def forget(self) -> None:
        """Drop the contents. They are requested again when the place is shown again."""
        self.items, self.next, self.asked, self.error, self.at = [], None, False, "", None

    def add_buckets(
        self, buckets: Iterable[BucketInfo], usage: Iterable[UsageInfo], *, unicode: bool
    ) -> None:
        by_name = {line.name: line for line in usage if line.kind == "bucket"}
        for bucket in buckets:
            shown = clean_name(bucket.name, unicode=unicode)
            self.items.append(
                Item("bucket", bucket.name, shown, unicode, bucket=bucket, usage=by_name.get(bucket.name))
            )

    def add_page(self, page: Page, *, unicode: bool) -> None:
        from atoll.client import ObjectInfo

        for entry in page.entries():
            if isinstance(entry, ObjectInfo):
                self.items.append(
                    Item("object", entry.key, self._relative_name(entry.key, unicode), unicode, entry)
                )
            else:
                self.items.append(
                    Item("prefix", entry.prefix, self._relative_name(entry.prefix, unicode), unicode)
                )
        self.next = page.next

    def _relative_name(self, name: str, unicode: bool) -> str:
        return clean_name(name[len(self.prefix) :], unicode=unicode) or ITSELF

    def visible(self) -> Sequence[Item]:
        """The items that match `filter`. Buckets are filtered here; the server has already filtered keys and prefixes."""
        if self.bucket is None and self.filter:
            return [item for item in self.items if item.name.startswith(self.filter)]
        return self.items

    def path(self, *, unicode: bool) -> str:
        if self.bucket is None:
            return "all buckets"
        return f"{self.bucket}/{clean_name(self.prefix, unicode=unicode)}"


def count_words(listing: Listing) -> str:
    """How much of the listing is loaded, or why it could not be."""
    if listing.error:
        return listing.error
    if not listing.asked or (listing.loading and not listing.items):
        return "asking ..."
    count = f"{len(listing.visible()):,}"
    if listing.loading:
        return f"{count}, asking for more ..."
    if listing.next is None:
        return "1 entry" if count == "1" else f"{count} entries"
    return f"{count}, more below" if listing.has_more else f"the first {count}: / narrows it down"


# --- columns


def _name(item: Item) -> Cell:
    if item.kind == "object":
        return f"  {item.shown}", ""
    return f"{'▸' if item.unicode else '>'} {item.shown}", "bold"


def _object_cell(text_of: Callable[[ObjectInfo], str]) -> Callable[[Item], Cell]:
    return lambda item: ("" if item.object is None else text_of(item.object), "")


def _bucket_cell(text_of: Callable[[BucketInfo], str]) -> Callable[[Item], Cell]:
    return lambda item: ("" if item.bucket is None else text_of(item.bucket), "")


def _usage_cell(text_of: Callable[[UsageInfo], str]) -> Callable[[Item], Cell]:
    """A plus sign says that some peers are still counting."""
    return lambda item: (
        DASH if item.usage is None else text_of(item.usage) + ("" if item.usage.complete else "+"),
        "",
    )


def local_words(moment: datetime) -> str:
    return moment.astimezone().strftime("%Y-%m-%d %H:%M:%S")


BUCKET_COLUMNS: Sequence[Column[Item]] = (
    Column("bucket", 20, 0, _name, grows=True),
    Column("objects", 13, 1, _usage_cell(lambda usage: f"{usage.objects:,}"), right=True),
    Column("size", 9, 1, _usage_cell(lambda usage: size_words(usage.bytes)), right=True),
    Column("versioning", 10, 2, _bucket_cell(lambda bucket: bucket.versioning)),
    Column("created", 19, 3, _bucket_cell(lambda bucket: local_words(bucket.created))),
)
OBJECT_COLUMNS: Sequence[Column[Item]] = (
    Column("name", 24, 0, _name, grows=True),
    Column("size", 8, 1, _object_cell(lambda entry: size_words(entry.size)), right=True),
    Column("modified", 19, 2, _object_cell(lambda entry: local_words(entry.modified))),
    Column("etag", 34, 3, _object_cell(lambda entry: entry.etag)),
)
