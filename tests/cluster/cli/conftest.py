"""Fixtures that the tests of commands share."""

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cli.runner import Atoll


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    return Atoll(tmp_path, monkeypatch)


@pytest.fixture
def dead() -> Iterator[str]:
    """An address that refuses connections."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{held.getsockname()[1]}"
