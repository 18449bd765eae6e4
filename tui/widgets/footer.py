"""The line of keys below every page."""

from __future__ import annotations

from textual.app import ComposeResult
from textual.widgets import Footer


class Keys(Footer):
    """Textual's footer makes all its widgets anew whenever the focus moves. This one does so only if the keys differ."""

    _shown: object = None

    def compose(self) -> ComposeResult:
        self._shown = self._wanted()
        yield from super().compose()

    async def recompose(self) -> None:
        if self.is_attached and not (self.children and self._shown == self._wanted()):
            await super().recompose()

    def _wanted(self) -> object:
        return [
            (one.binding, one.enabled) for one in self.screen.active_bindings.values() if one.binding.show
        ]
