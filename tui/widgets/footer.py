"""The line of keys below every page."""

from textual.content import Content
from textual.events import Click
from textual.widget import Widget


class Keys(Widget):
    """Unlike Textual's footer, it keeps help and quit in view on a narrow screen."""

    ALLOW_SELECT = False

    def on_mount(self) -> None:
        self.screen.bindings_updated_signal.subscribe(self, lambda _: self.refresh())

    def render(self) -> Content:
        return Content().join(label for _, label in self._keys())

    def on_click(self, event: Click) -> None:
        columns = [key for key, label in self._keys() for _ in range(label.cell_length)]
        if event.x < len(columns):
            self.app.simulate_key(columns[event.x])

    def _keys(self) -> list[tuple[str, Content]]:
        keys: dict[str, tuple[str, Content]] = {}
        for _, binding, enabled, _ in self.screen.active_bindings.values():
            if binding.show:
                key = f" {self.app.get_key_display(binding)} ", "bold $footer-key-foreground"
                label = Content.assemble(key, f"{binding.description} ")
                keys.setdefault(binding.action, (binding.key, label if enabled else label.stylize("dim")))
        # The help lists all keys, so others may be left out: the last ones first.
        optional = [action for action in keys if action not in ("help", "quit")]
        while optional and sum(label.cell_length for _, label in keys.values()) > self.size.width:
            del keys[optional.pop()]
        return list(keys.values())
