"""Questions before something is done: `Confirm` (yes or no) and `Ask` (a line of text). Escape always cancels.

    if await self.app.push_screen_wait(Confirm("Drain peer-2?", ["It gives its 4,096 partitions to the others."])): ...

`push_screen_wait` needs a worker (`run_worker`). A long question scrolls; the buttons stay in place.
"""

from collections.abc import Callable, Sequence
from typing import ClassVar, TypeVar

from rich.text import Text
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical, VerticalScroll
from textual.screen import ModalScreen
from textual.widgets import Button, Input, Static

T = TypeVar("T")
Lines = Sequence[str | Text]
Check = Callable[[str], str]
"""Returns what is wrong with the text that was typed; "" if nothing."""


class Dialog(ModalScreen[T]):
    """A frame with a title, lines that scroll, a button to cancel and one to accept. Subclasses define the result."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "cancel", "cancel"),
        Binding("left", "app.focus_previous", show=False),
        Binding("right", "app.focus_next", show=False),
        *(Binding(key, f"scroll('{key}')", show=False) for key in ("up", "down", "pageup", "pagedown")),
    ]
    # The first that exists. A button would swallow the letters that the dialog asks for.
    AUTO_FOCUS: ClassVar[str | None] = "#dialog-input, #dialog-cancel"

    def __init__(self, title: str, lines: Lines, yes: str) -> None:
        super().__init__()
        self._title = title
        self._lines = _joined(lines)
        self._yes = yes

    def compose(self) -> ComposeResult:
        with Vertical(id="dialog"):
            yield Static(Text(self._title, style="bold"), id="dialog-title")
            with VerticalScroll(id="dialog-body", can_focus=False):
                yield Static(self._lines, id="dialog-lines")
            yield from self.inputs()
            yield Static(id="dialog-problem")
            with Horizontal(id="dialog-buttons"):
                yield Button("Cancel", id="dialog-cancel", compact=True)
                yield Button(self._yes, id="dialog-yes", compact=True)

    def inputs(self) -> ComposeResult:
        """The input widgets between the text and the buttons. None by default."""
        yield from ()

    def on_mount(self) -> None:
        self.set_class(not getattr(self.app, "unicode", True), "-ascii")

    def action_cancel(self) -> None:
        raise NotImplementedError

    def accept(self) -> None:
        """Called when the user presses the accepting button, or Enter in the input field."""
        raise NotImplementedError

    def action_scroll(self, key: str) -> None:
        body = self.query_one("#dialog-body", VerticalScroll)
        getattr(body, f"scroll_{key.replace('page', 'page_')}")(animate=False)

    def on_button_pressed(self, event: Button.Pressed) -> None:
        event.stop()
        if event.button.id == "dialog-yes":
            self.accept()
        else:
            self.action_cancel()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        self.accept()

    def say(self, lines: Lines) -> None:
        self.query_one("#dialog-lines", Static).update(_joined(lines))

    def refuse(self, problem: str) -> None:
        """Show why the answer is not accepted; "" removes the message."""
        self.query_one("#dialog-problem", Static).update(Text(problem, style="yellow"))


def _joined(lines: Lines) -> Text:
    """Strings are taken literally, not as markup."""
    return Text("\n").join(Text(line) if isinstance(line, str) else line for line in lines)


class Confirm(Dialog[bool]):
    """Ask yes or no. The result is True only if the user accepts. With `word`, the user must first type exactly that
    word, and its field has the focus. Otherwise the button Cancel has it.

    Args:
        title: the question.
        lines: what will happen.
        word: what must be typed first, such as the name of what is removed.
        yes: the label of the accepting button.
    """

    def __init__(self, title: str, lines: Lines, word: str | None = None, *, yes: str = "Yes") -> None:
        super().__init__(title, lines, yes)
        self._word = word

    def inputs(self) -> ComposeResult:
        if self._word is not None:
            yield Static(Text(f"Type {self._word} to confirm:"), id="dialog-prompt")
            yield Input(id="dialog-input", compact=True)

    def on_mount(self) -> None:
        super().on_mount()
        self.update_button()

    def allowed(self) -> bool:
        return self._word is None or self.query_one("#dialog-input", Input).value == self._word

    def update_button(self) -> None:
        self.query_one("#dialog-yes", Button).disabled = not self.allowed()

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self.refuse("")
        self.update_button()

    def action_cancel(self) -> None:
        self.dismiss(False)

    def accept(self) -> None:
        if not self.allowed():
            self.refuse(f"That is not {self._word}: nothing was done.")
        else:
            self.dismiss(True)


class Ask(Dialog[str | None]):
    """Ask for a line of text. The result is None if the user cancels. The input field has the focus.

    Args:
        title: the question.
        lines: what the answer means.
        default: the text in the field at first.
        check: says what is wrong with an answer, which is not accepted then.
        yes: the label of the accepting button.
    """

    def __init__(
        self, title: str, lines: Lines, default: str = "", *, check: Check = lambda _: "", yes: str = "OK"
    ) -> None:
        super().__init__(title, lines, yes)
        self._default = default
        self._check = check

    def inputs(self) -> ComposeResult:
        yield Input(self._default, id="dialog-input", compact=True, select_on_focus=False)

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self.refuse("")

    def action_cancel(self) -> None:
        self.dismiss(None)

    def accept(self) -> None:
        answer = self.query_one("#dialog-input", Input).value
        if problem := self._check(answer):
            self.refuse(problem)
        else:
            self.dismiss(answer)
