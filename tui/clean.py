"""Escapes text from elsewhere (keys, messages, names of peers), so that it cannot control the terminal.

CLEAN-1  Characters that cannot be printed (control characters, right-to-left overrides, invisible ones) become escapes.
CLEAN-2  Two names that differ are written differently: in a name a backslash is doubled.
CLEAN-3  `NoControls` filters every line once more before it is drawn, in case a page did not clean its text.
"""

from rich.cells import cell_len
from rich.segment import Segment
from textual.color import Color
from textual.filter import LineFilter

from atoll.base.display import escape_unprintable


def clean(text: str, *, unicode: bool = True) -> str:
    """Escape unprintable characters (CLEAN-1). Without `unicode`, escape all characters outside ASCII, too."""
    escaped = escape_unprintable(text)
    return escaped if unicode else escaped.encode("ascii", "backslashreplace").decode()


def clean_name(name: str, *, unicode: bool = True) -> str:
    """Like `clean`, for a name such as a key: names that differ stay different (CLEAN-2)."""
    # `clean` alone would show the surrogate U+DC80 like the control character U+0080.
    distinct = name.replace("\\", "\\\\").encode(errors="backslashreplace").decode()
    return clean(distinct, unicode=unicode)


class NoControls(LineFilter):
    """Replaces unprintable characters by blanks of the same width (CLEAN-3)."""

    def apply(self, segments: list[Segment], background: Color) -> list[Segment]:
        """Rich's own control segments pass unchanged."""
        if all(segment.control or segment.text.isprintable() for segment in segments):
            return segments
        return [segment if segment.control else _blanked(segment) for segment in segments]


def _blanked(segment: Segment) -> Segment:
    text = "".join(char if char.isprintable() else " " * cell_len(char) for char in segment.text)
    return Segment(text, segment.style)


def one_line(text: str) -> str:
    """The text with each run of white space as one blank, as line ends would move the lines below."""
    return " ".join(text.split())


def printable(text: str) -> str:
    return clean(one_line(text))
