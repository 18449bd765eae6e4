"""Sizes and untrusted text, as messages and tables show them."""

from typing import Final

_UNITS: Final = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")


def size_text(size: float | None, unknown: str = "?", *, wide: bool = False) -> str:
    """A number of bytes in three digits at most, as in `4.2 GiB` and `186 GiB`. If `wide`, as in `186.3 GiB`."""
    if size is None:
        return unknown
    unit = 0
    while size >= (1024 if wide else 999.5) and unit < len(_UNITS) - 1:
        size, unit = size / 1024, unit + 1
    if unit and (wide or size < 9.95):
        return f"{size:.1f} {_UNITS[unit]}"
    return f"{round(size)} {_UNITS[unit]}"


def escape_unprintable(text: str) -> str:
    """Write control characters and invisible ones as escapes, so that a name cannot control a terminal or forge a line."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else _escape(char) for char in text)


def _escape(char: str) -> str:
    if "\udc80" <= char <= "\udcff":  # stands for a byte of a file's name that is not UTF-8
        return f"\\x{ord(char) - 0xDC00:02x}"
    return char.encode("unicode_escape").decode()
