"""The page of one peer: everything it reports about itself, requested every other second, with the age of the answer."""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

from rich.text import Text
from textual.app import ComposeResult
from textual.containers import Container, VerticalScroll
from textual.widgets import Static

from peer.errors import AtollError
from tui.background.workers import of_peer
from tui.members.peerfacts import Fields, page_of
from tui.model import Peer, age_words
from tui.state import State
from tui.top import Top
from tui.troubles import ReportsWorkerErrors

ASK_EVERY_S = 2.0


class PeerView(Container, ReportsWorkerErrors):
    """`open` chooses the peer. `show` draws it, and requests its data again when that is due."""

    def __init__(self, *, id: str | None = None) -> None:
        super().__init__(id=id)
        self._peer_id = ""
        self._fields: Fields = {}
        self._asked_at: float | None = None
        self._answered_at: float | None = None
        self._problem = ""
        self._shows_problem = False
        self._asking = False
        self._shown = ""

    @property
    def _top(self) -> Top:
        return cast("Top", self.app)

    def compose(self) -> ComposeResult:
        yield Static(id="peer-title")
        with VerticalScroll(id="peer-body"):
            yield Static(id="peer-facts")

    def open(self, peer_id: str) -> None:
        """Choose the peer that `show` draws ("" for none). The caller shows or hides the widget."""
        if peer_id != self._peer_id:
            self._peer_id, self._fields, self._problem = peer_id, {}, ""
            self._asked_at = self._answered_at = None
            self._shown = ""
        self.query_one(VerticalScroll).scroll_home(animate=False)

    def show(self, state: State) -> None:
        now = self._top.clock()
        if not self._asking and (self._asked_at is None or now - self._asked_at >= ASK_EVERY_S):
            self._ask(now)
        peer = next((peer for peer in state.peers if peer.id == self._peer_id), None)
        line = self.query_one("#peer-title", Static)
        line.update(self._title(peer, now), layout=bool(self._problem) != self._shows_problem)
        self._shows_problem = bool(self._problem)
        known: Fields = peer.node if peer is not None else self._fields
        fields = {**known, **self._fields}
        if peer is not None:  # newer: reported every second
            fields |= {name: peer.node.get(name) for name in ("last_heard_s", "used_bytes")}
        name = str(fields.get("name") or "")
        rates: Sequence[Fields] = state.requests["nodes"] if state.requests is not None else ()
        lines = page_of(
            fields,
            of_peer(state.repair, self._peer_id),
            [entry for entry in state.journal if entry.node == name],
            next((rate for rate in rates if rate["id"] == self._peer_id), {}),
            max(20, self.size.width - 3),
        )
        text = Text("\n").join(lines)
        if text.plain != self._shown:
            same_height = text.plain.count("\n") == self._shown.count("\n")
            self._shown = text.plain
            self.query_one("#peer-facts", Static).update(text, layout=not same_height)

    def copied(self) -> str:
        return self._shown

    def _title(self, peer: Peer | None, now: float) -> Text:
        """The peer's name and state, and the age of the last answer. A second line says why data is missing or old."""
        text = Text()
        if peer is None:
            text.append("not a member any more" if self._fields else "not known", style="bold yellow")
        else:
            look = peer.look
            text.append(
                f"{look.sign(self._top.unicode)} {peer.name}  {look.word}", style=f"bold {look.colour}"
            )
        if self._answered_at is not None:
            text.append(f"  told {age_words(now - self._answered_at)} ago", style="bright_black")
        elif self._asking:
            text.append("  asking it ...", style="bright_black")
        if self._problem:
            text.append(f"\n{self._problem}", style="yellow")
        return text

    def _ask(self, now: float) -> None:
        client = self._top.source.client()
        if client is None:
            self._problem = "This is a recording: there is no more data about this peer."
            return
        self._asked_at, self._asking = now, True
        self.run_worker(self._answer(self._peer_id), group="peer", exclusive=True, exit_on_error=False)

    async def _answer(self, peer_id: str) -> None:
        """Fetch the peer's data. The result is dropped if another peer was opened meanwhile."""
        client = self._top.source.client()
        assert client is not None
        try:
            node = await client.node(peer_id)
        except AtollError as error:
            if peer_id == self._peer_id:
                self._problem = str(error)
        else:
            if peer_id == self._peer_id:
                self._fields, self._answered_at = node.raw, self._top.clock()
                silent = node.raw.get("process", {}) is None
                self._problem = (
                    "It does not answer. This is what the other peers know about it." if silent else ""
                )
        finally:
            self._asking = False
        if self.is_mounted and self._peer_id:
            self._top.redraw_page()
