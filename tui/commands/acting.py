"""The dialog of an action on a peer or on the cluster, and the base of the pages on which a peer can be selected."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from textual.app import SystemCommand
from textual.binding import Binding, BindingType
from textual.widgets import Button

from peer.errors import AtollError
from tui.commands.actions import ACTIONS, Action, ask, impact, outcome, refusal, title
from tui.model import Peer
from tui.page import Page
from tui.top import Top
from tui.troubles import TellsTroubles
from tui.widgets.dialog import Confirm

if TYPE_CHECKING:
    from peer.client import AsyncClient

NO_CLUSTER = "there is no cluster to change: this is a recording, or the cluster is not founded yet"
LEFT = "Requested. You may close this with Escape: the log will show the result."


class Acting(Confirm, TellsTroubles):
    """Show what an action would do, run it after the user confirms, and close when it has ended, unless the request
    failed.

    An action that has begun belongs to the app: it continues if the user closes the dialog. The server's error is shown
    as it is.
    """

    def __init__(self, top: Top, client: AsyncClient, action: Action, peer: Peer | None) -> None:
        """Prepare the question for `action` on `peer` (None: on all peers). No request is sent yet."""
        word = peer.name if action.typed and peer is not None else None
        super().__init__(
            f"{title(action, peer)}?", ["Asking for the plan ..."], word, yes=action.label.capitalize()
        )
        self._top = top
        self._client = client
        self._action = action
        self._peer = peer
        self._planned = False

    def on_mount(self) -> None:
        """Start finding out what the action would do, in the background."""
        self.run_worker(self._plan(), exit_on_error=False)

    def allowed(self) -> bool:
        """Whether a yes is accepted now: the plan is shown, the action has not begun, and the name is typed if it must
        be."""
        return self._planned and super().allowed()

    async def _plan(self) -> None:
        """Show what the action would do, and allow a yes from then on. For a change of the ring, ask the server for its
        plan first; if that fails, show the error instead."""
        plan: object = None
        try:
            if self._action.ring:
                plan = await ask(self._client, self._action, self._peer, plan=True)
        except AtollError as error:
            self._refused(error)
            return
        state = self._top.state
        self.say(impact(self._action, self._peer, state.cluster, state.repair, plan))
        self._planned = True
        self.changed()

    def accept(self) -> None:
        """If `allowed()`, start the action in a worker of the app; the dialog stays open meanwhile. If only the typed
        name is wrong, say so."""
        if not self._planned:
            return  # the dialog says already what it waits for
        if not self.allowed():
            super().accept()  # says that the name is wrong
            return
        self._planned = False
        self.say([LEFT])
        self.changed()
        self._top.run_worker(self._do(), name=title(self._action, self._peer), exit_on_error=False)

    async def _do(self) -> None:
        """Request the action, and note the request and its result in the journal. A dialog that is still open closes,
        or shows the error if the request failed."""
        words = title(self._action, self._peer)
        self._top.say(f"{words}: requested")
        try:
            answer = await ask(self._client, self._action, self._peer, plan=False)
        except AtollError as error:
            self._refused(error)
            return
        self._top.say(*outcome(self._action, self._peer, answer))
        if self.is_current:
            self.dismiss(True)

    def _refused(self, error: AtollError) -> None:
        """Write the error to the journal. A dialog that is still open shows it too, and can then only be closed."""
        why = refusal(self._action, self._peer, error)
        self._top.say(f"{title(self._action, self._peer)}: {why}", "error")
        if not self.is_current:
            return
        self.say([f"Refused: {why}"])
        for asked in self.query("#dialog-prompt, #dialog-input, #dialog-yes"):
            asked.display = False
        cancel = self.query_one("#dialog-cancel", Button)
        cancel.label = "Close"
        cancel.focus()


def act(top: Top, name: str, peer: Peer | None) -> None:
    """Open the dialog of the action `name` for `peer`. None means all peers, and is valid only for "pause" and
    "resume". Without a client only write a warning."""
    client = top.source.client()
    if client is None:
        top.say(NO_CLUSTER, "warning")
    else:
        top.push_screen(Acting(top, client, ACTIONS[name], peer))


class ActsOnPeers(Page):
    """A page on which a peer can be selected. The keys of the actions apply to that peer."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding(action.key, f"act('{action.name}')", action.label, show=action.in_footer, tooltip=action.says)
        for action in ACTIONS.values()
    ]

    @property
    def target(self) -> Peer | None:
        """The selected peer: the one under the cursor, or the one whose page is open."""
        raise NotImplementedError

    def action_act(self, name: str) -> None:
        """Open the dialog of the action `name` for the selected peer; warn if none is selected."""
        if (peer := self.target) is None:
            self.top.say("no peer is selected", "warning")
        elif peer.kind == "disk":
            self.top.say(f"{peer.path} holds no peer of the ring", "warning")
        else:
            act(self.top, name, peer)

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Disable and hide the actions on peers if the UI is read-only."""
        return not (action == "act" and self.top.readonly)

    def commands(self) -> Iterable[SystemCommand]:
        """The palette's actions for the selected peer; none without a selection or if the UI is read-only."""
        peer = self.target
        if peer is None or self.top.readonly or peer.kind == "disk":
            return
        for action in ACTIONS.values():
            help_text = f"the {peer.kind} under the cursor ({action.key})"
            yield SystemCommand(title(action, peer), help_text, partial(act, self.top, action.name, peer))
