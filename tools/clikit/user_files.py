"""Reads the policies and bucket settings that a user gives to a command. `atoll.base.documents` parses them."""

import os
import sys
from pathlib import Path

from atoll.base.textfile import MAX_BYTES, text_of
from atoll.errors import Invalid


def name_of(source: str) -> str:
    return "stdin" if source == "-" else source


def read_json_text(source: str, max_bytes: int = MAX_BYTES) -> str:
    """The text of a JSON file, or of stdin for `-`. Raises Invalid."""
    name = name_of(source)
    try:
        if source == "-":
            content = sys.stdin.buffer.read(max_bytes + 1)
        else:
            with open(os.path.expanduser(source), "rb") as file:
                content = file.read(max_bytes + 1)
    except OSError as problem:
        if source.lstrip().startswith("{"):
            raise Invalid("give the name of a file with the JSON, not its text") from None
        raise Invalid(f"{name} cannot be read: {problem.strerror}") from None
    if len(content) > max_bytes:
        raise Invalid(f"{name} is too large; it may have {max_bytes >> 20} MiB")
    return text_of(content, name)


def with_home(path: Path) -> Path:
    """The path with its leading `~` expanded, unless it exists as it is written."""
    if not str(path).startswith("~") or os.path.lexists(path):
        return path
    return Path(os.path.expanduser(path))
