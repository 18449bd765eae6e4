"""Page 7: the object browser. Each request runs in a worker, so that the screen never blocks."""

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING, ClassVar

from rich.text import Text
from textual.app import ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.containers import Container, VerticalScroll
from textual.message import Message
from textual.widgets import Input, Static
from textual.worker import Worker

from atoll.errors import AtollError
from tui.browser.fetching import Downloader
from tui.browser.listing import (
    BUCKET_COLUMNS,
    DELIMITER,
    KEPT,
    OBJECT_COLUMNS,
    PAGE,
    Item,
    Listing,
    count_words,
)
from tui.browser.objectwords import Line, deletion_words, object_lines, owner_lines
from tui.clean import clean, clean_name
from tui.model import age_words
from tui.page import Page
from tui.state import State
from tui.widgets.dialog import Confirm
from tui.widgets.rows import Rows, lines_text

if TYPE_CHECKING:
    from atoll.client import AsyncClient, ObjectInfo, UsageInfo

AHEAD = 50
"""The next page is requested when this many rows or fewer are left below the visible ones."""
TYPING_S = 0.2
"""Debounces the requests that follow typing or a move of the cursor."""
VERSIONING_S = 2.0
"""How long the confirmation of a deletion waits to learn whether the bucket keeps versions."""
USAGE_S = 3.0
"""How long the list of buckets waits for their sizes."""
MAX_TOTAL_ENTRIES = 3 * KEPT
MEANING = (
    "Enter opens a bucket or a prefix, or shows the details of an object; Backspace or Escape goes back. The filter keeps"
    " names that begin with it. A list refreshes itself, a long one less often; r does so at once. A bucket's objects"
    " and size include old versions. Characters that cannot be printed are shown as escapes, and a backslash as two."
)


class PagedRows(Rows[Item]):
    """A table that posts `Near` when it is scrolled close to its end."""

    class Near(Message):
        """The next rows are needed soon."""

    @property
    def is_near(self) -> bool:
        return self.scroll_offset.y + self.size.height >= len(self.rows) - AHEAD

    def watch_scroll_y(self, old_value: float, new_value: float) -> None:
        super().watch_scroll_y(old_value, new_value)
        if self.is_near:
            self.post_message(self.Near())


class Objects(Page):
    """Shows the current place (all buckets, a bucket or a prefix), an object's details, and the running download."""

    TITLE: ClassVar[str] = "Objects"
    PROMPT: ClassVar[str] = "names that begin with"
    MEANING: ClassVar[str] = MEANING
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("backspace,escape", "up", "back", key_display="backspace"),
        Binding("r", "reload", "reload"),
        Binding("d", "download", "download"),
        Binding("x", "cancel", "cancel download"),
        Binding("D,delete", "delete", "delete", key_display="D"),
    ]

    def __init__(self, id: str | None = None) -> None:
        super().__init__(id=id)
        self._places = [Listing()]
        self._details: ObjectInfo | None = None
        self._detail_text = Text()
        self._is_confirming = False
        self._refresher: Worker[None] | None = None
        self._answered_s = 0.0
        self._downloader = Downloader(self, self.redraw)

    def compose(self) -> ComposeResult:
        yield Static(id="where")
        with Container(id="browser"):
            yield PagedRows(BUCKET_COLUMNS, key=lambda item: item.name, id="objects")
            with VerticalScroll(id="details"):
                yield Static(id="details-text")
        yield Static(id="transfer")

    def on_mount(self) -> None:
        self.query_one("#details").display = False
        self._load(self.place)

    @property
    def place(self) -> Listing:
        return self._places[-1]

    @property
    def table(self) -> PagedRows:
        return self.query_one(PagedRows)

    @property
    def client(self) -> AsyncClient | None:
        return self.top.source.client()

    # --- drawing

    def show(self, state: State) -> None:
        place = self.place
        self._refresh_if_due(place)
        heading = Text(f"{place.path(unicode=self.unicode)}", style="bold", no_wrap=True, overflow="crop")
        if self.filter and place.bucket is not None:
            heading.append(f"{clean_name(self.filter, unicode=self.unicode)}*", style="yellow")
        heading.append("\n")
        heading.append(
            clean(count_words(place), unicode=self.unicode), style="red" if place.error else "not bold"
        )
        if place.at is not None:
            clock = place.at.astimezone().strftime("%H:%M:%S")
            heading.append(
                f"   as of {clock}, {age_words(self.top.clock() - place.at_s)} ago", style="not bold"
            )
        self.query_one("#where", Static).update(heading, layout=False)
        transfer = self.query_one("#transfer", Static)
        progress = self._downloader.words(self.top.clock())
        transfer.display = bool(progress)
        transfer.update(Text(progress, style="cyan", no_wrap=True), layout=False)

    def _show_place(self) -> None:
        table, place = self.table, self.place
        table.replace_columns(BUCKET_COLUMNS if place.bucket is None else OBJECT_COLUMNS)
        table.show(place.visible())
        self.top.redraw_page()

    def redraw(self) -> None:
        """Called when a download begins or ends."""
        self.refresh_bindings()
        self.top.redraw_page()

    # --- listings

    def _load(self, place: Listing) -> None:
        """Request the next page of a place in a worker. This cancels a running request for a listing."""
        if self.client is None:
            place.error = "there is no cluster to browse yet (r tries again)"
            self._show_place()
            return
        place.loading = place.asked = True
        self.run_worker(self._loaded(place), group="listing", exclusive=True, exit_on_error=False)
        self._show_place()

    async def _loaded(self, place: Listing) -> None:
        """Fetch the next page of a place. An error is shown instead of the number of entries."""
        await self._fetch(place)
        # Not reached after a cancellation: the place is then being requested again already, or will be
        # (`action_up`).
        place.loading = False
        if place is self.place:
            self._show_place()
            self._load_more_if_near()

    def _refresh_if_due(self, place: Listing) -> None:
        is_busy = place.loading or (self._refresher is not None and not self._refresher.is_finished)
        is_due = self.top.clock() - self._answered_s >= place.refresh_s
        if is_due and place.asked and not is_busy:
            self._refresher = self.run_worker(self._refreshed(place), group="listing", exit_on_error=False)

    async def _refreshed(self, place: Listing) -> None:
        """Fetch as many entries as the place has, and replace them all at once. After an error, the old ones stay."""
        fresh = Listing(place.bucket, place.prefix, place.filter)
        await self._fetch(fresh)
        while fresh.has_more and not fresh.error and len(fresh.items) < len(place.items):
            await self._fetch(fresh)
        place.error = fresh.error
        if not fresh.error:
            place.items, place.next, place.at, place.at_s = fresh.items, fresh.next, fresh.at, fresh.at_s
        if place is self.place:
            self._show_place()

    async def _fetch(self, place: Listing) -> None:
        client = self.client
        assert client is not None
        at, at_s = self.top.state.wall(), self.top.clock()
        try:
            if place.bucket is None:
                place.add_buckets(await client.buckets(), await _usage(client), unicode=self.unicode)
            else:
                prefix = place.prefix + place.filter
                page = await client.list_page(
                    place.bucket, prefix, delimiter=DELIMITER, after=place.next, limit=PAGE
                )
                place.add_page(page, unicode=self.unicode)
            if place.at is None:
                place.at, place.at_s = at, at_s
        except Exception as error:  # noqa: BLE001 (the place must say why it is empty)
            place.error = str(error) or repr(error)
        self._answered_s = self.top.clock()

    def _load_more_if_near(self) -> None:
        place = self.place
        if self.table.is_near and place.has_more and not place.loading and not place.error:
            self._load(place)

    def on_paged_rows_near(self) -> None:
        self._load_more_if_near()

    def _enter(self, place: Listing) -> None:
        """Enter a bucket or a prefix. If all listings hold too many entries, the outermost ones are emptied."""
        self.place.cursor = self.table.current.name if self.table.current is not None else ""
        self._places.append(place)
        total = sum(len(listing.items) for listing in self._places)
        for listing in self._places[:-1]:
            if total > MAX_TOTAL_ENTRIES:
                total -= len(listing.items)
                listing.forget()
        self.filter = ""
        self.table.action_end(-1)
        self._load(place)

    def action_reload(self) -> None:
        self.place.forget()
        self._load(self.place)
        if self._details is not None:
            self._open_details(self._details)

    def action_up(self) -> None:
        if self._details is not None:
            self._close_details()
        elif self.filter:
            self.top.action_escape()
        elif len(self._places) > 1:
            self._places.pop()
            self.workers.cancel_group(self, "listing")
            self.filter = self.place.filter
            self._show_place()
            self.table.choose(self.place.cursor)
            if not self.place.asked or self.place.loading:
                self._load(self.place)

    # --- filter

    def set_filter(self, words: str) -> None:
        """Buckets are filtered locally. Inside a bucket, the listing is requested again with a longer prefix."""
        if words == self.filter:
            return
        self.filter = words
        self._close_details()
        if self.place.bucket is None:
            self.place.filter = words
            self._show_place()
            return
        self._places[-1] = Listing(self.place.bucket, self.place.prefix, words, loading=True, asked=True)
        self._show_place()
        self.run_worker(self._typed(self.place), group="listing", exclusive=True, exit_on_error=False)

    async def _typed(self, place: Listing) -> None:
        """Request the first page of a filtered place, once the user has stopped typing."""
        await asyncio.sleep(TYPING_S)
        if place is self.place and self.client is not None:
            await self._loaded(place)

    # --- one object

    def on_rows_chosen(self) -> None:
        item = self.table.current
        if item is None:
            return
        if item.object is not None:
            self._open_details(item.object)
        elif item.kind == "bucket":
            self._enter(Listing(item.name))
        else:
            self._enter(Listing(self.place.bucket, item.name))

    def on_rows_moved(self) -> None:
        """Open details follow the cursor, but keep their object while it is on a prefix."""
        self._load_more_if_near()
        item = self.table.current
        if self._details is not None and item is not None and item.object is not None:
            self._open_details(item.object)

    def _open_details(self, info: ObjectInfo) -> None:
        self._details = info
        self.set_class(True, "-details")
        self.query_one("#details").display = True
        self._write_details([*object_lines(info, unicode=self.unicode), ("asking ...", "bright_black")])
        if self.client is not None:
            self.run_worker(
                self._detailed(self.client, info), group="details", exclusive=True, exit_on_error=False
            )

    async def _detailed(self, client: AsyncClient, info: ObjectInfo) -> None:
        """Fetch what a listing lacks: metadata, partition and owners. `chosen` becomes the object's current version."""
        await asyncio.sleep(TYPING_S)
        head, lookup = await asyncio.gather(
            client.stat(info.bucket, info.key),
            client.lookup(info.bucket, info.key, chunks=True),
            return_exceptions=True,
        )
        for answer in (head, lookup):
            if isinstance(answer, BaseException) and not isinstance(answer, AtollError):
                raise answer
        lines: list[Line] = object_lines(info, unicode=self.unicode)
        if not isinstance(head, BaseException):
            self._details = head
            lines = object_lines(head, unicode=self.unicode)
        if not isinstance(lookup, BaseException):
            lines += owner_lines(lookup, unicode=self.unicode)
        errors = [answer for answer in (head, lookup) if isinstance(answer, BaseException)]
        lines += [(clean(str(error), unicode=self.unicode), "red") for error in errors]
        at = self.top.state.wall().astimezone().strftime("%H:%M:%S")
        self._write_details([*lines, (f"as of {at}", "bright_black")])

    def _write_details(self, lines: Iterable[Line]) -> None:
        self._detail_text = lines_text(lines)
        self._detail_text.overflow = "fold"
        self.query_one("#details-text", Static).update(self._detail_text)

    def _close_details(self) -> None:
        if self._details is None:
            return
        self._details = None
        self.workers.cancel_group(self, "details")
        self.set_class(False, "-details")
        self.query_one("#details").display = False
        if not isinstance(self.screen.focused, Input):
            self.table.focus()

    @property
    def chosen(self) -> ObjectInfo | None:
        """The object that download and delete apply to: the one in the details, else the one under the cursor."""
        item = self.table.current
        return self._details or (item.object if item is not None else None)

    # --- download and delete

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        if action == "delete":
            return not self.top.readonly
        return action != "cancel" or self._downloader.under_way

    def commands(self) -> Iterable[SystemCommand]:
        yield SystemCommand("Download", "the object under the cursor (d)", self.action_download)
        if not self.top.readonly:
            yield SystemCommand("Delete", "the object under the cursor (D)", self.action_delete)

    def action_download(self) -> None:
        info, client = self.chosen, self.client
        if info is None or client is None:
            self.top.say("no object is selected; for whole prefixes use atoll get -r", "warning")
        else:
            self._downloader.begin(client, info)

    def action_cancel(self) -> None:
        self._downloader.cancel()

    def action_delete(self) -> None:
        info, client = self.chosen, self.client
        if info is None or client is None:
            self.top.say("no object is selected; for whole prefixes use atoll rm -r", "warning")
        elif not self._is_confirming:
            self._is_confirming = True
            self.run_worker(self._delete(client, info), group="delete", exit_on_error=False)

    async def _confirm_deletion(self, client: AsyncClient, info: ObjectInfo, name: str) -> bool:
        """Ask whether to delete the object. The bucket's versioning tells whether it would be lost for good."""
        try:
            async with asyncio.timeout(VERSIONING_S):
                versioning = (await client.bucket(info.bucket)).versioning
        except AtollError, TimeoutError:
            versioning = ""
        shown = Text(name, style="bold", overflow="fold")
        lines: list[str | Text] = [shown, deletion_words(info.size, versioning)]
        yes = await self.app.push_screen_wait(Confirm("Delete this object?", lines, yes="Delete it"))
        return bool(yes)

    async def _delete(self, client: AsyncClient, info: ObjectInfo) -> None:
        """Delete the object after a confirmation, unless its ETag has changed since it was shown."""
        name = f"{info.bucket}/{clean_name(info.key, unicode=self.unicode)}"
        try:
            if not await self._confirm_deletion(client, info, name):
                return
        finally:
            self._is_confirming = False
        try:
            await client.delete(info.bucket, info.key, if_match=info.etag or None)
        except AtollError as error:
            messages = {
                "PreconditionFailed": f"{name} was not deleted: it has changed; press r to reload",
                "NoSuchKey": f"{name} is deleted already; press r to reload",
            }
            self.top.say(messages.get(error.code, str(error)), "error")
            return
        self.top.say(f"deleted {name}", "good")
        if self._refresher is not None:
            self._refresher.cancel()  # it may have listed the object
        if self._details is not None and self._details.key == info.key:
            self._close_details()
        for place in self._places:
            if place.bucket == info.bucket:
                place.items = [item for item in place.items if item.object is None or item.name != info.key]
        self._show_place()

    def copied(self) -> str:
        return self._detail_text.plain if self._details is not None else self.table.plain()


async def _usage(client: AsyncClient) -> list[UsageInfo]:
    """Empty if it cannot be had, since the buckets can be browsed without it."""
    try:
        async with asyncio.timeout(USAGE_S):
            return await client.usage()
    except AtollError, TimeoutError:
        return []
