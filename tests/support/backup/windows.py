"""Lets the backup treat every key as one with very many versions."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from unittest.mock import patch

from peer.services.backup import objects
from peer.services.backup.target import listings


@contextmanager
def tiny_windows(size: int = 1) -> Iterator[None]:
    """It uses no threads, so it works on virtual time."""

    async def at_once(function: Callable[..., object], *arguments: object) -> object:
        return function(*arguments)

    with (
        patch.multiple(listings, MAX_FILES=size, WINDOW_FILES=size),
        patch.multiple(objects, MAX_VERSIONS=size, PAGE=size),
        patch("asyncio.to_thread", at_once),
    ):
        yield
