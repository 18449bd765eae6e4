"""The dialog of an action on a peer or on the cluster, and the base of the pages on which a peer can be selected."""

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from textual.app import SystemCommand
from textual.binding import Binding, BindingType
from textual.widgets import Button

from atoll.errors import AtollError
from tui.commands.actions import ACTIONS, Action, ask, impact, outcome, refusal, title
from tui.model import Peer
from tui.page import Page
from tui.top import Top
from tui.troubles import ReportsWorkerErrors
from tui.widgets.dialog import Confirm

if TYPE_CHECKING:
    from atoll.client import AsyncClient

NO_CLUSTER = "there is no cluster to change: this is a recording, or the cluster is not founded yet"
REQUESTED = "Requested. You may close this with Escape: the log will show the result."


class ActionDialog(Confirm, ReportsWorkerErrors):
    """Shows what an action would do, runs it after a confirmation, and closes if it succeeds.

    An action that has begun belongs to the app: it continues if the user closes the dialog. The server's error is shown
    as it is.
    """

    def __init__(self, top: Top, client: AsyncClient, action: Action, peer: Peer | None) -> None:
        """`peer` None means all peers."""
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
        self.run_worker(self._plan(), exit_on_error=False)

    def allowed(self) -> bool:
        return self._planned and super().allowed()

    async def _plan(self) -> None:
        """Show what the action would do. Only then can it be confirmed."""
        plan: object = None
        try:
            if self._action.ring:
                plan = await ask(self._client, self._action, self._peer, plan=True)
        except AtollError as error:
            self._show_refusal(error)
            return
        state = self._top.state
        self.say(impact(self._action, self._peer, state.cluster, state.repair, plan))
        self._planned = True
        self.update_button()

    def accept(self) -> None:
        if not self._planned:
            return  # the dialog says already what it waits for
        if not self.allowed():
            super().accept()  # says that the name is wrong
            return
        self._planned = False
        self.say([REQUESTED])
        self.update_button()
        self._top.run_worker(self._request(), name=title(self._action, self._peer), exit_on_error=False)

    async def _request(self) -> None:
        subject = title(self._action, self._peer)
        self._top.say(f"{subject}: requested")
        try:
            answer = await ask(self._client, self._action, self._peer, plan=False)
        except AtollError as error:
            self._show_refusal(error)
            return
        self._top.say(*outcome(self._action, self._peer, answer))
        if self.is_current:
            self.dismiss(True)

    def _show_refusal(self, error: AtollError) -> None:
        """Write the error to the journal. If the dialog is still open, it shows the error and can then only be closed."""
        reason = refusal(self._action, self._peer, error)
        self._top.say(f"{title(self._action, self._peer)}: {reason}", "error")
        if not self.is_current:
            return
        self.say([f"Refused: {reason}"])
        for widget in self.query("#dialog-prompt, #dialog-input, #dialog-yes"):
            widget.display = False
        cancel = self.query_one("#dialog-cancel", Button)
        cancel.label = "Close"
        cancel.focus()


def act(top: Top, name: str, peer: Peer | None) -> None:
    """Open the dialog of an action. `peer` None means all peers, which is valid only for "pause" and "resume"."""
    client = top.source.client()
    if client is None:
        top.say(NO_CLUSTER, "warning")
    else:
        top.push_screen(ActionDialog(top, client, ACTIONS[name], peer))


class ActsOnPeers(Page):
    """A page on which a peer can be selected. The keys of the actions apply to that peer."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding(
            action.key,
            f"act('{action.name}')",
            action.label,
            show=action.in_footer,
            tooltip=action.description,
        )
        for action in ACTIONS.values()
    ]

    @property
    def target(self) -> Peer | None:
        """The selected peer: the one under the cursor, or the one whose page is open."""
        raise NotImplementedError

    def action_act(self, name: str) -> None:
        if (peer := self.target) is None:
            self.top.say("no peer is selected", "warning")
        elif peer.kind == "disk":
            self.top.say(f"{peer.path} holds no peer of the ring", "warning")
        else:
            act(self.top, name, peer)

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        return not (action == "act" and self.top.readonly)

    def commands(self) -> Iterable[SystemCommand]:
        peer = self.target
        if peer is None or self.top.readonly or peer.kind == "disk":
            return
        for action in ACTIONS.values():
            help_text = f"the {peer.kind} under the cursor ({action.key})"
            yield SystemCommand(title(action, peer), help_text, partial(act, self.top, action.name, peer))
