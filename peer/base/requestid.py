"""The id of the client's request that the current task works for. It finds the log lines of one request on all peers.

The HTTP server sets it for the task of the request, and tasks started there inherit it. It goes along with messages to other
peers (`peer.network.rpc`) and stands in each line of the log (`peer.base.logs`). No decision depends on its value.
"""

import re
from contextvars import ContextVar
from typing import Final

MOST: Final = 64
"""Longest id, in characters."""

CURRENT: Final[ContextVar[str]] = ContextVar("request id", default="")
"""The id of the current request; "" in a peer's own background work."""

_SANE = re.compile(rf"[!-~]{{1,{MOST}}}")


def is_sane(text: str) -> bool:
    """Whether an id given by a client can be used: 1 to 64 printable ASCII characters without a space."""
    return _SANE.fullmatch(text) is not None


def id_in_message(value: object) -> str:
    """Return `value`, the request id from another peer's message, if it is printable text of at most MOST characters;
    else ""."""
    return value if type(value) is str and len(value) <= MOST and value.isprintable() else ""
