"""Ends asyncio tasks, and waits for conditions."""

import asyncio
from collections.abc import Callable
from typing import Any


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
