"""The command palette: the commands of the app and of the current page, found by name."""

from collections.abc import Callable, Mapping
from functools import partial
from types import MappingProxyType
from typing import cast

from textual.command import Hit, Hits, Provider

from tui.commands import breaking
from tui.commands.acting import act
from tui.commands.actions import ACTIONS, title
from tui.top import Top

Command = tuple[str, str, Callable[[], object]]
"""(name, help, callback)."""


class PeerCommands(Provider):
    """Everything that can be done to a peer, found by its name: "drain peer-7"."""

    _fault_states: Mapping[str, str] = MappingProxyType({})

    async def startup(self) -> None:
        self._fault_states = await breaking.states(cast("Top", self.app))

    async def search(self, query: str) -> Hits:
        top = cast("Top", self.app)
        matcher = self.matcher(query)
        commands: list[Command] = []
        for peer in top.state.peers:
            commands.append(
                (f"Open {peer.name}", "its page", partial(top.call_later, top.open_peer, peer.id))
            )
            for action in () if top.readonly else ACTIONS.values():
                commands.append(
                    (title(action, peer), action.description, partial(act, top, action.name, peer))
                )
        for name, help_text, callback in (*commands, *breaking.commands(top, self._fault_states)):
            if (score := matcher.match(name)) > 0:
                yield Hit(score, matcher.highlight(name), callback, help=help_text)
