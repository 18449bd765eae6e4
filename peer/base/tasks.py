"""Ends asyncio tasks, waits for conditions, and paces long loops."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from typing import Any


class Pacer:
    """Lets other tasks run during a loop whose steps wait for nothing, but may take milliseconds each."""

    def __init__(self) -> None:
        self._steps = 0

    async def step(self) -> None:
        self._steps += 1
        if self._steps % 8 == 0:
            await asyncio.sleep(0)


async def paced[T](items: Iterable[T]) -> AsyncIterator[T]:
    pacer = Pacer()
    for item in items:
        await pacer.step()
        yield item


async def cancel_all(*tasks: asyncio.Future[Any]) -> None:
    """Cancel the tasks and wait until they have ended. Their results and errors are dropped."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def poll_until(holds: Callable[[], object], timeout_s: float) -> None:
    """Wait until a condition holds that no event reports, or until `timeout_s` has passed."""
    now = asyncio.get_running_loop().time
    deadline_s = now() + timeout_s
    while not holds() and now() < deadline_s:  # noqa: ASYNC110
        await asyncio.sleep(0.01)
