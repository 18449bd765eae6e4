"""The details of the selected peer, and its latest events. A peer that is opened is asked for more every other second."""

from collections.abc import Sequence
from typing import cast

from rich.text import Text
from textual.app import ComposeResult
from textual.containers import Container, VerticalScroll
from textual.widgets import Static

from atoll.errors import AtollError
from tui.background.workers import of_peer
from tui.clean import clean
from tui.members.peerfacts import Fields, page_of
from tui.members.summary import events_of, summary_of
from tui.model import Peer, age_words
from tui.state import State
from tui.top import Top
from tui.troubles import ReportsWorkerErrors
from tui.widgets.newest import MAX_ENTRIES, entry_lines, folded

ASK_EVERY_S = 2.0
STALE_S = 2 * ASK_EVERY_S
MIN_SIDE_BY_SIDE_WIDTH = 150


class PeerView(Container, ReportsWorkerErrors):
    """Two panels. `show` draws a row of the table in them, from the events alone unless its peer was opened."""

    def __init__(self, *, id: str | None = None) -> None:
        super().__init__(id=id)
        self._peer: Peer | None = None
        self._peer_id = ""
        """The peer that is opened, which may have left the cluster since."""
        self._fields: Fields = {}
        self._asked_at: float | None = None
        self._answered_at: float | None = None
        self._problem = ""
        self._asking = False
        self._events = ""

    @property
    def _top(self) -> Top:
        return cast("Top", self.app)

    def compose(self) -> ComposeResult:
        with Container(id="peer-details"):
            yield Static(id="peer-problem")
            with VerticalScroll(id="peer-body", can_focus=False):
                yield Static(id="peer-facts")
        yield Static(id="peer-events")

    def on_mount(self) -> None:
        self.query_one("#peer-events").border_title = "Its events"

    def on_resize(self) -> None:
        self.set_class(self.size.width >= MIN_SIDE_BY_SIDE_WIDTH, "beside")
        self.call_after_refresh(lambda: self.show(self._top.state, self._peer))

    def open(self, peer_id: str) -> None:
        """Choose the peer that `show` asks for all its figures ("" for none)."""
        if peer_id != self._peer_id:
            self._peer_id, self._fields, self._problem = peer_id, {}, ""
            self._asked_at = self._answered_at = None
        body = self.query_one(VerticalScroll)
        body.scroll_home(animate=False)
        body.can_focus = bool(peer_id)

    def show(self, state: State, peer: Peer | None) -> None:
        self._peer, now = peer, self._top.clock()
        is_due = self._asked_at is None or now - self._asked_at >= ASK_EVERY_S
        if self._peer_id and is_due and not self._asking:
            self._ask(now)
        panel = self.query_one("#peer-details")
        panel.border_title = title = self._title(peer)
        can_open = not self._peer_id and peer is not None and peer.kind == "peer"
        panel.border_subtitle = "Enter shows all" if can_open else ""
        # A low terminal has no frame to bear the title.
        notes = [title] if self.screen.has_class("-low") else []
        notes += self._problem_lines(now)
        self.set_class(bool(notes), "noted")
        self._write("#peer-problem", notes)
        self._write("#peer-facts", self._facts(state, peer))
        events = folded(events_of(peer, state.journal) if peer else [], MAX_ENTRIES)
        room = max(1, self.query_one("#peer-events").size.height)
        self._write("#peer-events", [entry_lines(events[-room:]) or Text("none lately", "bright_black")])
        self._events = entry_lines(events).plain
        self.set_class(state.stale, "stale")

    def copied(self) -> str:
        facts = self.query_one("#peer-facts", Static).content
        return f"{self._title(self._peer)}\n{facts}\n\n{self._events}"

    def _write(self, selector: str, lines: Sequence[Text]) -> None:
        widget, text = self.query_one(selector, Static), Text("\n").join(lines)
        if widget.content != text:
            widget.update(text)

    def _facts(self, state: State, peer: Peer | None) -> list[Text]:
        lines = summary_of(peer, state, unicode=self._top.unicode) if peer is not None else []
        if peer is not None and peer.kind != "peer":
            return lines
        fields, peer_id = self._fields, self._peer_id
        if peer is not None:  # its last contact is newer in the events
            fields, peer_id = {**peer.node, **fields, "last_heard_s": peer.node["last_heard_s"]}, peer.id
        width = max(20, self.query_one("#peer-facts").size.width)
        return [*lines, *page_of(fields, of_peer(state.repair, peer_id), width)]

    def _title(self, peer: Peer | None) -> Text:
        if peer is None:
            return Text("not a member any more" if self._peer_id else "No peer is selected")
        look, unicode = peer.look, self._top.unicode
        name = {"peer": f"{peer.name} {peer.path}", "machine": f"machine {peer.name}", "disk": peer.name}[
            peer.kind
        ]
        state = clean(f"{look.sign(unicode)} {look.word}", unicode=unicode)
        return Text.assemble(clean(name.strip(), unicode=unicode), "  ", (state, look.colour))

    def _problem_lines(self, now: float) -> list[Text]:
        """Why figures are missing, and their age if they are stale."""
        lines = [self._problem] if self._problem else []
        if self._answered_at is not None and (age_s := now - self._answered_at) >= STALE_S:
            lines.append(f"Its own figures are {age_words(age_s)} old.")
        return [Text(line, style="yellow") for line in lines]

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
