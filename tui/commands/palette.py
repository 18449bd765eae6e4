"""The command palette: the commands of the app and of the current page, found by name."""

from __future__ import annotations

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
"""(name, explanation, callback) of a command."""


class PeerCommands(Provider):
    """Everything that can be done to a peer, found by its name: "drain peer-7"."""

    _broken: Mapping[str, str] = MappingProxyType({})

    async def startup(self) -> None:
        """Fetch the peers' injected failures when the palette opens. None are known if the UI is read-only or `atoll
        dev` does not run the cluster."""
        self._broken = await breaking.states(cast("Top", self.app))

    async def search(self, query: str) -> Hits:
        """Yield the commands that match `query`: open a peer, act on one, and those of `breaking.commands`. A read-only
        UI can only open a peer."""
        top = cast("Top", self.app)
        matcher = self.matcher(query)
        found: list[Command] = []
        for peer in top.state.peers:
            found.append((f"Open {peer.name}", "its page", partial(top.call_later, top.open_peer, peer.id)))
            for action in () if top.readonly else ACTIONS.values():
                found.append((title(action, peer), action.says, partial(act, top, action.name, peer)))
        for words, says, does in (*found, *breaking.commands(top, self._broken)):
            if (score := matcher.match(words)) > 0:
                yield Hit(score, matcher.highlight(words), does, help=says)
