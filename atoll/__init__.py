"""Atoll for Python programs: `from atoll import Client, AsyncClient`.

All names come from `atoll.client`, which documents them. `atoll.client` is imported when a name is first used: the command
`atoll` imports this package, too, and must first make sure that `peer` is Atoll's own (`__main__`).

`atoll.testing` starts a server for tests.
"""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from atoll.client import *  # noqa: F403

__version__: str


def __getattr__(name: str) -> Any:
    if name == "__version__":
        _client()  # explains it if another package hides `peer`
        return import_module("peer").__version__
    if name.startswith("__") and name != "__all__":
        raise AttributeError(f"module 'atoll' has no attribute {name!r}")
    if name == "testing":
        return import_module("atoll.testing")
    return getattr(_client(), name)


def __dir__() -> list[str]:
    return sorted({*globals(), "__version__", *_client().__all__})


def _client() -> Any:
    try:
        from atoll import client
    except ModuleNotFoundError:
        raise  # the error names the package that is missing
    except ImportError as error:
        home = Path(__file__).resolve().parent.parent
        raise ImportError(
            f"{error}. That hides Atoll's package `peer`, which is in {home}: rename it"
        ) from None
    return client
