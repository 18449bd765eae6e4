"""AsyncClient with the methods of the blocking client, so that the same tests can run with both."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any

from atoll.client import AsyncClient
from tests.support.cluster.world import PATIENCE_S, ClusterWorld


class BlockingAsyncClient:
    """Runs every method of an AsyncClient on its own event loop."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._loop = asyncio.new_event_loop()
        self._client = AsyncClient(*arguments, **options)

    def __enter__(self) -> BlockingAsyncClient:
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.run_until_complete(self._client.close())
        self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.run_until_complete(self._loop.shutdown_default_executor())
        self._loop.close()

    def list(self, *arguments: Any, **options: Any) -> list[Any]:
        async def gather() -> list[Any]:
            return [entry async for entry in self._client.list(*arguments, **options)]

        return self._loop.run_until_complete(gather())

    def versions(self, *arguments: Any, **options: Any) -> list[Any]:
        async def gather() -> list[Any]:
            return [entry async for entry in self._client.versions(*arguments, **options)]

        return self._loop.run_until_complete(gather())

    def on_trouble(self, tell: Any) -> None:
        self._client.on_trouble(tell)

    def get(self, *arguments: Any, **options: Any) -> BlockingDownload:
        return BlockingDownload(
            self._loop, self._loop.run_until_complete(self._client.get(*arguments, **options))
        )

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._client, name)
        return lambda *arguments, **options: self._loop.run_until_complete(method(*arguments, **options))


class BlockingDownload:
    """The blocking form of an asynchronous download."""

    def __init__(self, loop: asyncio.AbstractEventLoop, download: Any) -> None:
        self._loop = loop
        self._download = download

    def __iter__(self) -> Iterator[bytes]:
        blocks: AsyncIterator[bytes] = aiter(self._download)
        while True:
            try:
                yield self._loop.run_until_complete(anext(blocks))
            except StopAsyncIteration:
                return

    def read(self, *size: int) -> bytes:
        return bytes(self._loop.run_until_complete(self._download.read(*size)))

    def save(self, path: Any, **options: Any) -> int:
        return int(self._loop.run_until_complete(self._download.save(path, **options)))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._download, name)


def open_client(kind: Any, cluster: ClusterWorld) -> Any:
    """A client of this class for the peers of a cluster."""
    access, secret = cluster.credentials
    urls = [cluster.api_url(peer) for peer in range(3)]
    return kind(urls, access_key=access, secret_key=secret, patience_s=PATIENCE_S)
