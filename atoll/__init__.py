"""Atoll for Python programs: `from atoll import Client, AsyncClient`.

    client/    the client; it defines and documents all the names that can be imported from here
    testing    starts a server for the tests of other programs
    errors     the exceptions of the client and of peers
    base/      what the client shares with peers
    __main__   the command `atoll`

The client is imported when one of its names is first used, because most commands and peers need only a part of it.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from atoll.client import *  # noqa: F403

__version__ = "0.37.0"


def __getattr__(name: str) -> Any:
    if name == "testing":
        return import_module("atoll.testing")
    client = import_module("atoll.client")
    if name in (*client.__all__, "__all__"):
        return getattr(client, name)
    raise AttributeError(f"module 'atoll' has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *import_module("atoll.client").__all__})
