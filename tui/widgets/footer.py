"""The line of keys below every page."""

from __future__ import annotations

from textual.app import ComposeResult
from textual.widgets import Footer
from textual.widgets._footer import FooterKey


class Keys(Footer):
    """Textual's footer makes all its widgets anew whenever the focus moves. This one does so only if the keys differ."""

    _shown: object = None

    def compose(self) -> ComposeResult:
        self._shown = self._wanted()
        keys = [key for key in super().compose() if isinstance(key, FooterKey)]
        # The help lists all keys, so others may be left out: the last ones first.
        spare = [key for key in keys if key.action not in ("help", "quit")]
        while (
            spare and sum(len(f" {key.key_display} {key.description} ") for key in keys) > self.app.size.width
        ):
            keys.remove(spare.pop())
        yield from keys

    async def on_resize(self) -> None:
        await self.recompose()

    async def recompose(self) -> None:
        if self.is_attached and not (self.children and self._shown == self._wanted()):
            await super().recompose()

    def _wanted(self) -> object:
        return self.app.size.width, [
            (one.binding, one.enabled) for one in self.screen.active_bindings.values() if one.binding.show
        ]
