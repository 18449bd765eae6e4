"""Interrupts a restore that runs in the test's own process."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from atoll.client import Client
from atoll.errors import Conflict


@contextmanager
def cut_at(name: str, before: Callable[[], object] = lambda: None) -> Iterator[None]:
    """The command stops at the first step that would restore an entry whose name begins so."""
    send = Client.restore_step

    def step(client: Client, kind: str, entries: Any, **more: Any) -> Any:
        writes = more.get("content") if kind == "version" else not more.get("dry")
        if writes and any(f"{entry['area']}/{entry['key']}".startswith(name) for entry in entries):
            before()
            raise Conflict("cut", code="DestinationChanged")
        return send(client, kind, entries, **more)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Client, "restore_step", step)
        yield
