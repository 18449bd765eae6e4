"""The load for the figures: many clients on one event loop, through one AsyncClient, in a thread of its own.

The clients put, get, head, list and delete objects from 4 KiB to 3 MiB. Each client has its own keys, so it knows what each
may hold, and compares what it reads. Bodies are slices of one random block, so that making them costs no time.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import threading
import time
from collections.abc import Sequence
from functools import partial

from blake3 import blake3

from peer.client.aio import AsyncClient
from peer.errors import AtollError, NotFound
from tools.lab.chaos.load import DELETED, Operation, State, recording, reporting_crash, wrong_content

BUCKET = "mixed"
KIB = 1024
SIZES = (*(4 * KIB,) * 10, *(64 * KIB,) * 4, *(256 * KIB,) * 3, *(1024 * KIB,) * 2, 3 * 1024 * KIB)
KINDS = (*("put",) * 7, *("get",) * 8, *("head",) * 2, "list", *("delete",) * 2)
KEYS = 40
"""Keys of each client. Each is written once before the load begins."""
LIST_LIMIT = 50
_BLOCK = memoryview(blake3(b"mixed load").digest(8 << 20))


def body(key: str, version: int) -> memoryview:
    """The content of a version: a slice of `_BLOCK`. Its size and offset depend on key and version."""
    drawn = int.from_bytes(blake3(f"{key} {version}".encode()).digest(8), "big")
    size = SIZES[drawn % len(SIZES)]
    start = (drawn >> 8) % (len(_BLOCK) - size)
    return _BLOCK[start : start + size]


class MixedLoad:
    """`clients` clients with `keys_each` object keys each, which send one request after the other. `keys` is (access
    key, secret key). `start` returns when a put of every key was tried, or when the load's thread has failed; `stop`
    returns when the last operation has ended. `wrong` then lists wrong answers, and the error if the thread failed."""

    def __init__(
        self, urls: Sequence[str], keys: tuple[str, str], clients: int, keys_each: int = KEYS
    ) -> None:
        """`urls`: the peers' API URLs. Nothing runs before `start`."""
        self._urls = list(urls)
        self._credentials = keys
        self._states = [
            {f"{number}/{key:03d}": State() for key in range(keys_each)} for number in range(clients)
        ]
        self._versions = 0
        self._stop = threading.Event()
        self._ready = threading.Event()
        self._thread = threading.Thread(target=self._in_thread, name="mixed load", daemon=True)
        self.operations: list[Operation] = []
        self.wrong: list[str] = []

    def start(self) -> None:
        """Start the load, and block until its initial writes have finished or failed."""
        self._thread.start()
        self._ready.wait()

    def stop(self) -> None:
        """Tell the thread to stop, and wait for its end."""
        self._stop.set()
        self._thread.join()

    def _in_thread(self) -> None:
        """Run the load in its own event loop. An exception is added to `wrong`, not raised."""
        with reporting_crash(self.wrong):
            asyncio.run(self._run())

    async def _run(self) -> None:
        """Create and fill the bucket, set `_ready`, then run the clients' loops. `_ready` is set after an exception,
        too."""
        access, secret = self._credentials
        try:
            async with AsyncClient(
                self._urls, access_key=access, secret_key=secret, patience_s=20.0
            ) as client:
                await client.create_bucket(BUCKET)
                numbers = range(len(self._states))
                await asyncio.gather(*(self._write_all(client, number) for number in numbers))
                self._ready.set()
                await asyncio.gather(*(self._loop(client, number) for number in numbers))
        finally:
            self._ready.set()

    async def _write_all(self, client: AsyncClient, number: int) -> None:
        """Put each key of client `number` once."""
        for key in self._states[number]:
            await self._timed("put", client, number, key)

    async def _loop(self, client: AsyncClient, number: int) -> None:
        """Run random operations, one after the other, until `stop`."""
        chance = random.Random(f"mixed client {number}")
        keys = list(self._states[number])
        while not self._stop.is_set():
            await self._timed(chance.choice(KINDS), client, number, chance.choice(keys))

    async def _timed(self, kind: str, client: AsyncClient, number: int, key: str) -> None:
        """Run one operation of client `number` and add it to `operations`. An AtollError is recorded, not raised."""
        with recording(self.operations, kind):
            await getattr(self, f"_{kind}")(client, key, self._states[number][key])

    async def _put(self, client: AsyncClient, key: str, state: State) -> None:
        """Write a new version of the key, and record in `state` which versions it may hold now."""
        self._versions += 1
        version = self._versions
        with state.writing(version):
            await client.put(BUCKET, key, body(key, version))

    async def _delete(self, client: AsyncClient, key: str, state: State) -> None:
        """Delete the key, and record in `state` that it is deleted or, after an error, may be."""
        with state.writing(DELETED):
            await client.delete(BUCKET, key)

    async def _get(self, client: AsyncClient, key: str, state: State) -> None:
        """Read the object, and add to `wrong` if it is none of the versions that the key may have."""
        found: bytes | None = None
        with contextlib.suppress(NotFound):
            found = await (await client.get(BUCKET, key)).read()
        if not state.allows(found, partial(body, key)):
            self.wrong.append(wrong_content(key, found))

    async def _head(self, client: AsyncClient, key: str, state: State) -> None:
        """Ask for the size of the object, and add to `wrong` if it matches none of the key's possible versions."""
        size: int | None = None
        with contextlib.suppress(NotFound):
            size = (await client.stat(BUCKET, key)).size
        if not state.allows(size, lambda version: len(body(key, version))):
            self.wrong.append(f"{key} is said to have {size} bytes")

    async def _list(self, client: AsyncClient, key: str, state: State) -> None:
        """List one page of the client's keys. The result is not checked."""
        await client.list_page(BUCKET, key.partition("/")[0] + "/", limit=LIST_LIMIT)


class Filling:
    """Puts many objects of one size as fast as possible, `at_once` at a time; used before and during faults. `keys` is
    (access key, secret key)."""

    def __init__(self, urls: Sequence[str], keys: tuple[str, str], bucket: str, at_once: int = 24) -> None:
        self._urls = list(urls)
        self._credentials = keys
        self._bucket = bucket
        self._at_once = at_once
        self.failures: list[str] = []

    def run(self, count: int, size: int, prefix: str) -> float:
        """Create the bucket if needed, and put `count` objects of `size` bytes, named `prefix` plus a number. Returns
        the seconds it took. Failed puts are added to `failures`. Raises AtollError if the bucket cannot be created."""
        began_s = time.monotonic()
        asyncio.run(self._run(count, size, prefix))
        return time.monotonic() - began_s

    async def _run(self, count: int, size: int, prefix: str) -> None:
        """Create the bucket if needed, and put `count` objects of `size` bytes under `prefix`, several at once."""
        access, secret = self._credentials
        async with AsyncClient(self._urls, access_key=access, secret_key=secret, patience_s=20.0) as client:
            await client.create_bucket(self._bucket)
            numbers = iter(range(count))
            await asyncio.gather(*(self._loop(client, numbers, size, prefix) for _ in range(self._at_once)))

    async def _loop(self, client: AsyncClient, numbers: object, size: int, prefix: str) -> None:
        """Store objects one after the other. `numbers` is shared with the other clients, so that each number is put
        once. A failed put is added to `failures`, not raised."""
        for number in numbers:  # type: ignore[attr-defined]
            content = _unlike(prefix, number, size)
            try:
                await client.put(self._bucket, f"{prefix}{number:06d}", content)
            except AtollError as error:
                self.failures.append(f"{type(error).__name__}: {error}")


def _unlike(prefix: str, number: int, size: int) -> bytes:
    """A body that no other prefix and number have: these two, padded to `size` bytes with at most 8 MiB from `_BLOCK`."""
    own = f"{prefix}{number:012d}".encode()
    return own + _BLOCK[: max(0, size - len(own))].tobytes()
