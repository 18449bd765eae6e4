"""Recognises the moves with which editors save a file."""

import re
from posixpath import splitext

_TEMPORARY = re.compile(
    rb"""(^|/) ([.~][^/]* | [0-9A-F]{8}) $      # gedit, Word, Excel
    | (~ | \.(te?mp|bak|old)) (\.[^/.]*)? $     # editors, KeePass
    | \.sb-\w{8}-\w{6} | \.TemporaryItems/      # macOS""",
    re.VERBOSE | re.IGNORECASE,
)


def sets_aside(key: bytes, to_key: bytes) -> bool:
    """Whether a move gives a file a temporary name. No client says so, so this is a guess from the two names."""
    has_suffix = to_key.startswith(key) and splitext(key)[1] not in (b"", splitext(to_key)[1])
    return (
        has_suffix or to_key == key + b"~" or bool(_TEMPORARY.search(to_key) and not _TEMPORARY.search(key))
    )
