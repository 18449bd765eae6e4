"""Page 7: buckets, prefixes, objects; details, download, delete. Each request runs in a worker, so that the screen never
blocks."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING, ClassVar

from rich.text import Text
from textual.app import ComposeResult, SystemCommand
from textual.binding import Binding, BindingType
from textual.containers import Container, VerticalScroll
from textual.message import Message
from textual.widgets import Input, Static

from peer.errors import AtollError
from tui.browser.fetching import Fetching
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
    from peer.client import AsyncClient, ObjectInfo

AHEAD = 50
"""The next page is requested when this many rows or fewer are left below the visible ones."""
TYPING_S = 0.2
"""Delay of a request after a letter was typed or the cursor moved, as the next one would make it useless."""
VERSIONING_S = 2.0
"""The longest that the question before a deletion waits to learn whether the bucket keeps versions."""
ALL_KEPT = 3 * KEPT
MEANING = (
    "Enter opens a bucket or a prefix, or shows the details of an object; Backspace or Escape goes back. The filter keeps"
    " names that begin with it. A list is not updated by itself: its age stands above it, and r loads it again. Characters"
    " that cannot be printed are shown as escapes, and a backslash as two."
)


class Endless(Rows[Item]):
    """A table that reports when its end comes near, through keys or the mouse wheel."""

    class Near(Message):
        """The rows after the present ones are needed soon."""

    @property
    def is_near(self) -> bool:
        """Whether at most AHEAD rows are left below the visible ones."""
        return self.scroll_offset.y + self.size.height >= len(self.rows) - AHEAD

    def watch_scroll_y(self, old_value: float, new_value: float) -> None:
        """Scroll as usual, and post `Near` if the end of the table is near."""
        super().watch_scroll_y(old_value, new_value)
        if self.is_near:
            self.post_message(self.Near())


class Objects(Page):
    """The object browser: the current place (all buckets, one bucket or a prefix), the details of one object, and the
    running download."""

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
        """Begin at the list of all buckets. Nothing is requested until the page is mounted."""
        super().__init__(id=id)
        self._places = [Listing()]
        self._details: ObjectInfo | None = None
        self._detail_text = Text()
        self._asks_to_delete = False
        self._fetching = Fetching(self, self.redraw)

    def compose(self) -> ComposeResult:
        """Yield the path, the table, the details pane and the line of the download."""
        yield Static(id="where")
        with Container(id="browser"):
            yield Endless(BUCKET_COLUMNS, key=lambda item: item.name, id="objects")
            with VerticalScroll(id="details"):
                yield Static(id="details-text")
        yield Static(id="transfer")

    def on_mount(self) -> None:
        """Hide the details, and start loading the first listing."""
        self.query_one("#details").display = False
        self._load(self.place)

    @property
    def place(self) -> Listing:
        """The listing that is shown: all buckets, or one bucket or prefix."""
        return self._places[-1]

    @property
    def table(self) -> Endless:
        """The table that shows the listing."""
        return self.query_one(Endless)

    @property
    def client(self) -> AsyncClient | None:
        """The client; None while there are no credentials yet, and for recordings."""
        return self.top.source.client()

    # --- drawing

    def show(self, state: State) -> None:
        """Draw the path, count and age of the listing, and the progress of a download. `_show_place` draws the rows."""
        place = self.place
        where = Text(f"{place.path(unicode=self.unicode)}", style="bold", no_wrap=True, overflow="crop")
        if self.filter and place.bucket is not None:
            where.append(f"{clean_name(self.filter, unicode=self.unicode)}*", style="yellow")
        where.append("\n")
        where.append(
            clean(count_words(place), unicode=self.unicode), style="red" if place.error else "not bold"
        )
        if place.at is not None:
            clock = place.at.astimezone().strftime("%H:%M:%S")
            where.append(
                f"   as of {clock}, {age_words(self.top.clock() - place.at_s)} ago", style="not bold"
            )
        self.query_one("#where", Static).update(where, layout=False)
        transfer = self.query_one("#transfer", Static)
        words = self._fetching.words(self.top.clock())
        transfer.display = bool(words)
        transfer.update(Text(words, style="cyan", no_wrap=True), layout=False)

    def _show_place(self) -> None:
        """Fill the table with the rows of the current place, and draw the page."""
        table, place = self.table, self.place
        table.replace_columns(BUCKET_COLUMNS if place.bucket is None else OBJECT_COLUMNS)
        table.show(place.visible())
        self.top.redraw_page()

    def redraw(self) -> None:
        """Update the footer's keys and draw the page. Called when a download begins or ends."""
        self.refresh_bindings()
        self.top.redraw_page()

    # --- listings

    def _load(self, place: Listing) -> None:
        """Start a worker that requests the first page of a place, or the next one, and draw. A running request for a
        listing is cancelled. Without a client, set `place.error` instead."""
        if self.client is None:
            place.error = "there is no cluster to browse yet (r tries again)"
            self._show_place()
            return
        place.loading = place.asked = True
        self.run_worker(self._loaded(place), group="listing", exclusive=True, exit_on_error=False)
        self._show_place()

    async def _loaded(self, place: Listing) -> None:
        """Request the next page of a place and add it. An error is shown in place of the number of entries. If the
        place is still shown, draw it and go on with `_more`."""
        client = self.client
        assert client is not None
        at, at_s = self.top.state.wall(), self.top.clock()
        try:
            if place.bucket is None:
                place.add_buckets(await client.buckets(), unicode=self.unicode)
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
        # Not reached after a cancellation: the place is then being requested again already, or will be
        # (`action_up`).
        place.loading = False
        if place is self.place:
            self._show_place()
            self._more()

    def _more(self) -> None:
        """Request the next page if there is one and the end of the table is near. Does nothing while a request is
        running, after one has failed, or once KEPT entries are loaded."""
        place = self.place
        if self.table.is_near and place.has_more and not place.loading and not place.error:
            self._load(place)

    def on_endless_near(self) -> None:
        """The end of the table is near: request the listing's next page if one is due."""
        self._more()

    def _go(self, place: Listing) -> None:
        """Enter a bucket or a prefix, without a filter, and request its first page. The cursor's row is remembered for
        the way back. If the parent listings together hold more than ALL_KEPT entries, the outermost ones are
        emptied."""
        self.place.cursor = self.table.current.name if self.table.current is not None else ""
        self._places.append(place)
        total = sum(len(each.items) for each in self._places)
        for each in self._places[:-1]:
            if total > ALL_KEPT:
                total -= len(each.items)
                each.forget()
        self.filter = ""
        self.table.action_end(-1)
        self._load(place)

    def action_reload(self) -> None:
        """Request the listing again from its first page, and the details if they are open. The cursor returns to the
        first row."""
        self.place.forget()
        self._load(self.place)
        if self._details is not None:
            self._open_details(self._details)

    def action_up(self) -> None:
        """Go back one step: close the details, or else clear the filter, or else return to the parent listing, if there
        is one."""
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
        """Show only the names that begin with `words`. Buckets are filtered locally. Inside a bucket the listing is
        requested anew after TYPING_S. A changed filter closes the details."""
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
        """Enter the bucket or prefix under the cursor, or open the details of the object."""
        item = self.table.current
        if item is None:
            return
        if item.object is not None:
            self._open_details(item.object)
        elif item.kind == "bucket":
            self._go(Listing(item.name))
        else:
            self._go(Listing(self.place.bucket, item.name))

    def on_rows_moved(self) -> None:
        """Request the next page if it is needed. Open details switch to the object under the cursor; on a prefix they
        keep their object."""
        self._more()
        item = self.table.current
        if self._details is not None and item is not None and item.object is not None:
            self._open_details(item.object)

    def _open_details(self, info: ObjectInfo) -> None:
        """Open the details pane with what `info` says about the object, and request the rest in a worker."""
        self._details = info
        self.set_class(True, "-details")
        self.query_one("#details").display = True
        self._write_details([*object_lines(info, unicode=self.unicode), ("asking ...", "bright_black")])
        if self.client is not None:
            self.run_worker(
                self._detailed(self.client, info), group="details", exclusive=True, exit_on_error=False
            )

    async def _detailed(self, client: AsyncClient, info: ObjectInfo) -> None:
        """After TYPING_S, request and show what a listing does not contain: user metadata, partition, owners. An
        AtollError is shown among the details. The object's current version becomes `chosen`, and may be newer than
        `info`."""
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
        """Replace the text of the details pane, and keep it for `copied`."""
        self._detail_text = lines_text(lines)
        self._detail_text.overflow = "fold"
        self.query_one("#details-text", Static).update(self._detail_text)

    def _close_details(self) -> None:
        """If details are open, hide them, cancel their loading, and focus the table unless an input has focus."""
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
        """The object that download and delete apply to: the one in the details, else the one under the cursor. None if
        that is no object."""
        item = self.table.current
        return self._details or (item.object if item is not None else None)

    # --- download and delete

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Offer "delete" only if the UI is not read-only, and "cancel" only during a download."""
        if action == "delete":
            return not self.top.readonly
        return action != "cancel" or self._fetching.under_way

    def commands(self) -> Iterable[SystemCommand]:
        """The palette's commands for the `chosen` object: download and, unless the UI is read-only, delete."""
        yield SystemCommand("Download", "the object under the cursor (d)", self.action_download)
        if not self.top.readonly:
            yield SystemCommand("Delete", "the object under the cursor (D)", self.action_delete)

    def action_download(self) -> None:
        """Ask where to save the selected object, and download it in the background; only warn if none is selected or a
        download is running."""
        info, client = self.chosen, self.client
        if info is None or client is None:
            self.top.say("no object is selected; for whole prefixes use atoll get -r", "warning")
        else:
            self._fetching.begin(client, info)

    def action_cancel(self) -> None:
        """Cancel the running download."""
        self._fetching.cancel()

    def action_delete(self) -> None:
        """Delete the selected object after a confirmation; warn if none is selected. Does nothing while another
        deletion awaits its confirmation."""
        info, client = self.chosen, self.client
        if info is None or client is None:
            self.top.say("no object is selected; for whole prefixes use atoll rm -r", "warning")
        elif not self._asks_to_delete:
            self._asks_to_delete = True
            self.run_worker(self._delete(client, info), group="delete", exit_on_error=False)

    async def _confirmed(self, client: AsyncClient, info: ObjectInfo, name: str) -> bool:
        """Ask the user whether to delete the object, which the question calls `name`. The bucket's versioning is read
        first, so that the question can say whether the object is lost. If that read fails or takes over VERSIONING_S,
        the question says that this is not known."""
        try:
            async with asyncio.timeout(VERSIONING_S):
                versioning = (await client.bucket(info.bucket)).versioning
        except (AtollError, TimeoutError):
            versioning = ""
        shown = Text(name, style="bold", overflow="fold")
        lines: list[str | Text] = [shown, deletion_words(info.size, versioning)]
        yes = await self.app.push_screen_wait(Confirm("Delete this object?", lines, yes="Delete it"))
        return bool(yes)

    async def _delete(self, client: AsyncClient, info: ObjectInfo) -> None:
        """Ask the user, and delete the object after a yes. If `info` has an ETag, the object must still have it.
        Success or an AtollError is written to the journal. After success, remove the object's row and close its
        details."""
        name = f"{info.bucket}/{clean_name(info.key, unicode=self.unicode)}"
        try:
            if not await self._confirmed(client, info, name):
                return
        finally:
            self._asks_to_delete = False
        try:
            await client.delete(info.bucket, info.key, if_match=info.etag or None)
        except AtollError as error:
            words = {
                "PreconditionFailed": f"{name} was not deleted: it has changed; press r to reload",
                "NoSuchKey": f"{name} is deleted already; press r to reload",
            }
            self.top.say(words.get(error.code, str(error)), "error")
            return
        self.top.say(f"deleted {name}", "good")
        if self._details is not None and self._details.key == info.key:
            self._close_details()
        for place in self._places:
            if place.bucket == info.bucket:
                place.items = [item for item in place.items if item.object is None or item.name != info.key]
        self._show_place()

    def copied(self) -> str:
        """The text for the clipboard: the details if they are open, else the rows that are loaded."""
        return self._detail_text.plain if self._details is not None else self.table.plain()
