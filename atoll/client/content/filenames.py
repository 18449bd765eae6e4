"""The names that Windows does not take for the name of a file."""

import re
import sys

RESERVED = re.compile(
    r'[\x00-\x1f"*:<>?\\|]|[. ]\Z|\A(CON|CONIN\$|CONOUT\$|PRN|AUX|NUL|(COM|LPT)[0-9¹²³])(?= *(\.|\Z))',
    re.IGNORECASE,
)
"""Separators, drives, streams and wildcards; a final dot or space, which Windows drops; devices, with any extension."""


def is_reserved(name: str) -> bool:
    """Whether this is Windows, and a path with this name in it would lead elsewhere or nowhere."""
    return sys.platform == "win32" and (not name or RESERVED.search(name) is not None)
