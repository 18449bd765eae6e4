"""Repairs a recovery kit that was wrapped, joined into one line, quoted with `>`, or pasted along with other text.

Users keep kits in mails and notes apps, which reformat text. Outside of strings a kit needs no white space, so we drop all
of it and put each assignment on a line again. Inside a string, a line break may have replaced a space or split a word. Keys
and URLs have no spaces, but folders and passwords may, so a text can have several possible readings.

The text is first joined into one line, with the control character \\0 or \\1 in place of each line break. In the patterns
below, `[\\0\\1]` matches these two marks; it is not a backreference.
"""

import re
from typing import Final

_FULL_BREAK: Final = "\0"
"""Marks a line break after a full-width line or a hyphen. It probably splits a word."""
_SHORT_BREAK: Final = "\1"
"""Marks any other line break. It probably replaces a space."""
_BREAK_MEANINGS: Final = (
    {_FULL_BREAK: "", _SHORT_BREAK: " "},
    {_FULL_BREAK: " ", _SHORT_BREAK: " "},
    {_FULL_BREAK: "", _SHORT_BREAK: ""},
)
"""What each mark is replaced with, one mapping for each reading, the most likely first."""
_FILLER: Final = r"[\s>\0\1]*"
"""What reformatting may have inserted between any two characters."""
_STRING: Final = r'"(?:\\[\0\1]*.|[^"\\])*"'
_FIRST_NAME: Final = _FILLER.join("atoll=")  # with filler between the letters
_LAST_NAME: Final = _FILLER.join("check=")
_KIT: Final = re.compile(rf'(?s){_FIRST_NAME}{_FILLER}".*?{_LAST_NAME}{_FILLER}"[^"]*"', re.ASCII)
"""Matches a kit from its first assignment, `atoll = "..."`, to its last, `check = "..."`."""
_ASSIGNMENT: Final = re.compile(r'[\w."-]+=(true|false|\d+|"|\[[^]]*]|{([^{}]|{[^{}]*})*})')
"""Matches one assignment in a *skeleton*: a kit without white space and comments, and with a single `"` in place of each
string, as in `atoll="written="backup-keys=[","]`."""
_NAME_WITH_SPACES: Final = re.compile(r"(options\.[\w-]+|smtp-password|\bca)=\[?$")
"""Matches the name of a field whose value may contain spaces."""
_TEXT_WITH_SPACES: Final = re.compile(r'"(([^/"]+:)?/(?!/)|ssh-|-----)')
"""Matches the start of a value that may contain spaces: a folder, an SSH key or a PEM block."""


def readings(text: str) -> list[str]:
    """Return the TOML documents that `text` may have been, the most likely first. The list is empty if the text holds
    no kit, or several different ones."""
    lines = text.splitlines()
    width = max(map(len, lines), default=0)
    # Strip the quoting of mail, and replace each line break with its mark.
    one_line = "".join(
        re.sub(r"^\s*>( ?>)* ?", "", line)
        + (_FULL_BREAK if len(line) == width or line.endswith("-") else _SHORT_BREAK)
        for line in lines
    )
    kits = [
        [_rebuild_toml(kit_text, breaks) for breaks in _BREAK_MEANINGS] for kit_text in _KIT.findall(one_line)
    ]
    is_single_kit = len({"".join(kit[0].split()) for kit in kits}) == 1
    return list(dict.fromkeys(kits[0])) if is_single_kit else []


def _rebuild_toml(kit: str, breaks: dict[str, str]) -> str:
    """Reduce the kit to its skeleton, end each assignment with a newline, and put the repaired strings back."""
    skeleton, strings = "", []
    for token in re.findall(rf"{_STRING}|#[^\0\1]*|[^\s>\0\1]", kit):
        if token[0] == '"':
            strings.append(_repair_string(token, skeleton, breaks))
            skeleton += '"'
        elif token[0] != "#":  # a single character outside of strings and comments
            skeleton += token
    remaining_strings = iter(strings)
    return re.sub('"', lambda _: next(remaining_strings), _ASSIGNMENT.sub(r"\g<0>\n", skeleton))


def _repair_string(token: str, skeleton: str, breaks: dict[str, str]) -> str:
    """Repair one quoted string. `skeleton` is what precedes it, and so ends with the name of its field."""
    compact = re.sub(r"[\s\0\1]", "", token)
    if skeleton == "atoll=":  # the first field, whose value is "recovery kit" or "invitation"
        return compact.replace(">", "").replace("recoverykit", "recovery kit")
    # No name is longer than this, and searching the whole skeleton for each string would be slow.
    skeleton_end = skeleton[-100:]
    if not (_NAME_WITH_SPACES.search(skeleton_end) or _TEXT_WITH_SPACES.match(compact)):
        return compact.replace(">", "")
    token = re.sub(r" [\0\1]+|[\0\1]+ ", " ", token)  # a break next to a space replaced nothing
    return re.sub(r"[\0\1]+", lambda marks: breaks[marks[0][0]], token)
