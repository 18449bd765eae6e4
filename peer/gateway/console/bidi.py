"""Characters that change the order in which text is shown: with one of them, the name of a program can seem to end with
`.txt`. `web/core/visible.js` does the same for the page."""

import re
from typing import Final

TURNS: Final = "\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"
"""These characters, as a range for regular expressions."""
_TURN: Final = re.compile(f"[{TURNS}]")


def visible(name: str) -> str:
    """Return the name with bidirectional control characters (TURNS) written as Unicode escapes."""
    return _TURN.sub(lambda one: f"\\u{ord(one[0]):04x}", name)
