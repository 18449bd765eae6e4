"""Keeps prefetched files in memory. A restore needs minutes to send them, and its cluster may churn the kernel's cache."""

from collections.abc import AsyncIterator

from peer.services.backup.target.store import Store


class KeptFiles:
    """The reading methods of a `Store`. Each kept file is served once, so a retry reads the disk."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._current: dict[str, bytes] = {}
        self._previous: dict[str, bytes] = {}

    def __contains__(self, name: str) -> bool:
        return name in self._current or name in self._previous

    def add_window(self, files: dict[str, bytes]) -> None:
        """Forget all but the previous window, whose last files are still to be sent."""
        self._previous, self._current = self._current, files

    def get(self, name: str) -> AsyncIterator[bytes]:
        data = self._take(name)
        return _one_block(data) if data else self._store.get(name)

    async def read(self, name: str, max_bytes: int) -> bytes:
        data = self._take(name)
        return data if data and len(data) <= max_bytes else await self._store.read(name, max_bytes)

    def _take(self, name: str) -> bytes | None:
        return self._current.pop(name, None) or self._previous.pop(name, None)


async def _one_block(data: bytes) -> AsyncIterator[bytes]:
    yield data
