"""Makes a client usable after os.fork(): the new process shares no connection, lock or thread with its parent.

If two processes read from one socket, each gets parts of the other's answers. A lock that another thread held during
the fork stays locked for ever in the new process. So each object that has connections or locks registers a function
here that replaces them.

The same happens with the import lock of a module that another thread was importing. This module therefore imports what the
standard library would otherwise import at the first connection.
"""

import encodings.idna  # noqa: F401  # socket.getaddrinfo needs it for every host name and address
import os
import sys
import weakref
from collections.abc import Callable
from typing import Any

_begin_anew: weakref.WeakKeyDictionary[Any, Callable[[Any], None]] = weakref.WeakKeyDictionary()


def in_child[T](owner: T, begin_anew: Callable[[T], None]) -> None:
    """Call `begin_anew(owner)` in every process that is forked while `owner` exists, before other code runs there. It
    must not wait for a lock that existed before the fork. A second call for the same owner replaces the first."""
    _begin_anew[owner] = begin_anew


def _forked() -> None:
    """Call each function that was registered with `in_child`, with its owner. Runs in the child process after a
    fork."""
    for owner, begin_anew in list(_begin_anew.items()):
        begin_anew(owner)


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_forked)
