"""A program that uses a client, forks, and lets every process read its own objects at the same time; run by
test_client_forks.py.

    python -m tests.support.client.forking_child KIND ENDPOINT ...      KIND: blocking or async

The objects are box/0 to box/7, and each contains its number many times. Exits with 0 if every process read the right ones.
"""

import asyncio
import os
import sys
import traceback
from collections.abc import Callable

from atoll.client import AsyncClient, Client
from tests.support.api.fake_api import ACCESS_KEY, SECRET_KEY

PROCESSES = 4
READS = 40


def content(number: int) -> bytes:
    return b"%d," % number * (1_000_000 if number == 7 else 30_000)


def blocking(endpoints: list[str]) -> int:
    """Fork while a blocking client has connections and a download in use, and read in all processes. Returns how many of
    them failed."""
    client = Client(endpoints, access_key=ACCESS_KEY, secret_key=SECRET_KEY)

    def read(number: int) -> None:
        for _ in range(READS):
            assert client.get("box", str(number)).read() == content(number)

    read(0)
    begun = client.get("box", "7")  # the process forks while this download's connection is in use
    blocks = iter(begun)
    beginning = next(blocks)

    def child(number: int) -> None:
        read(number)
        assert beginning + b"".join(blocks) == content(7)
        client.close()

    children = [fork(child, number) for number in range(1, PROCESSES)]
    read(0)
    failed = sum(os.waitpid(pid, 0)[1] != 0 for pid in children)
    assert beginning + b"".join(blocks) == content(7)
    client.close()
    return failed


def fork(act: Callable[[int], None], number: int) -> int:
    """Run `act` in a new process, which then ends. Return its pid."""
    pid = os.fork()
    if pid:
        return pid
    code = 1
    try:
        act(number)
        code = 0
    except BaseException:
        traceback.print_exc()
        raise
    finally:
        sys.stderr.flush()
        os._exit(code)


async def asynchronous(endpoints: list[str]) -> int:
    """Fork while an asynchronous client has connections, and read in all processes. Returns how many of them failed."""
    # With a single peer a request with a lost answer is not given up early, and the test sees its repetition.
    client = AsyncClient(endpoints[0], access_key=ACCESS_KEY, secret_key=SECRET_KEY, pin=True)

    async def read(number: int) -> None:
        for _ in range(READS):
            assert await (await client.get("box", str(number))).read() == content(number)

    async def read_and_close(number: int) -> None:
        await asyncio.gather(read(number), read(number + 3))
        await client.close()

    await read(0)
    children = [fork(lambda n: asyncio.run(read_and_close(n)), number) for number in range(1, PROCESSES)]
    await read(0)
    codes = await asyncio.gather(*(asyncio.to_thread(os.waitpid, pid, 0) for pid in children))
    await read(0)
    await client.close()
    return sum(code != 0 for _, code in codes)


if __name__ == "__main__":
    kind, *urls = sys.argv[1:]
    sys.exit(blocking(urls) if kind == "blocking" else asyncio.run(asynchronous(urls)))
