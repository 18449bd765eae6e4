"""Repairs the text of a kit that was wrapped, joined into one line, quoted, or pasted with other text. Pure.

Outside of strings, a kit needs no white space. Within one, a line break may stand for a space or for nothing. Keys and
URLs have no spaces, but folders and passwords may, so a text can have several readings.
"""

from __future__ import annotations

import re
from typing import Final

_FULL: Final = "\0"
"""Stands for a break after a full line or a hyphen, which probably splits a word."""
_SHORT: Final = "\1"
"""Stands for any other break, which probably replaces a space."""
_READINGS: Final = ({_FULL: "", _SHORT: " "}, {_FULL: " ", _SHORT: " "}, {_FULL: "", _SHORT: ""})
_GAP: Final = r"[\s>\0\1]*"
_STRING: Final = r'"(?:\\[\0\1]*.|[^"\\])*"'
_KIT: Final = re.compile(rf'(?s){_GAP.join("atoll=")}{_GAP}".*?{_GAP.join("check=")}{_GAP}"[^"]*"', re.ASCII)
_ASSIGNMENT: Final = re.compile(r'[\w."-]+=(true|false|\d+|"|\[[^]]*]|{([^{}]|{[^{}]*})*})')
_NAME_WITH_SPACES: Final = re.compile(r"(options\.[\w-]+|smtp-password|\bca)=\[?$")
_TEXT_WITH_SPACES: Final = re.compile(r'"(([^/"]+:)?/(?!/)|ssh-|-----)')
"""A folder, or a key of SSH."""


def readings(text: str) -> list[str]:
    """The TOML that `text` may have been, the likeliest first. None if it holds no kit, or several."""
    lines = text.splitlines()
    width = max(map(len, lines), default=0)
    flat = "".join(
        re.sub(r"^\s*>( ?>)* ?", "", line) + (_FULL if len(line) == width or line.endswith("-") else _SHORT)
        for line in lines
    )
    kits = [[_toml(found, breaks) for breaks in _READINGS] for found in _KIT.findall(flat)]
    is_one = len({"".join(kit[0].split()) for kit in kits}) == 1
    return list(dict.fromkeys(kits[0])) if is_one else []


def _toml(kit: str, breaks: dict[str, str]) -> str:
    skeleton, strings = "", []
    for token in re.findall(rf"{_STRING}|#[^\0\1]*|[^\s>\0\1]", kit):
        if token[0] == '"':
            strings.append(_string(token, skeleton, breaks))
        if token[0] != "#":
            skeleton += token[0]
    filling = iter(strings)
    return re.sub('"', lambda _: next(filling), _ASSIGNMENT.sub(r"\g<0>\n", skeleton))


def _string(token: str, before: str, breaks: dict[str, str]) -> str:
    compact = re.sub(r"[\s\0\1]", "", token)
    if before == "atoll=":
        return compact.replace(">", "").replace("recoverykit", "recovery kit")
    if not (_NAME_WITH_SPACES.search(before[-100:]) or _TEXT_WITH_SPACES.match(compact)):
        return compact.replace(">", "")
    token = re.sub(r" [\0\1]+|[\0\1]+ ", " ", token)  # the space has survived
    return re.sub(r"[\0\1]+", lambda found: breaks[found[0][0]], token)
