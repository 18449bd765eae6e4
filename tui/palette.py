"""The command palette: the commands of the app and of the current page, found by name."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from types import MappingProxyType
from typing import cast

from textual.command import CommandPalette, Hit, Hits, Provider
from textual.theme import ThemeProvider

from tui import breaking
from tui.acting import act
from tui.actions import ACTIONS, title
from tui.top import Top

Command = tuple[str, str, Callable[[], object]]
"""(name, explanation, callback) of a command."""
COMMANDS = "type to find a command"
THEMES = "type to find a theme"


def commands() -> CommandPalette:
    """The palette with all commands."""
    return CommandPalette(placeholder=COMMANDS)


def themes() -> CommandPalette:
    """The palette with only the themes."""
    return CommandPalette(providers=[ThemeProvider], placeholder=THEMES)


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
        for peer in top.state.cluster.peers if top.state.cluster is not None else ():
            found: list[Command] = [
                (f"Open {peer.name}", "its page", partial(top.call_later, top.open_peer, peer.id))
            ]
            if not top.readonly:
                found += [
                    (title(action, peer), action.says, partial(act, top, action.name, peer))
                    for action in ACTIONS.values()
                ]
            for words, says, does in found:
                if (score := matcher.match(words)) > 0:
                    yield Hit(score, matcher.highlight(words), does, help=says)
        for words, says, does in breaking.commands(top, self._broken):
            if (score := matcher.match(words)) > 0:
                yield Hit(score, matcher.highlight(words), does, help=says)
