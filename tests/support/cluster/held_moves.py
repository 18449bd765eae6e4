"""Peers whose moves a test can hold between two batches. `python -m` of this module is such a peer."""

import asyncio
import os
import runpy
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from peer.services.moves import runner

VARIABLE = "HELD_MOVES"
"""Names a directory. While it has a file named N, moves wait after N files."""
BATCH = 4


@contextmanager
def held(directory: Path, after: int = BATCH) -> Iterator[None]:
    (file := directory / str(after)).touch()
    try:
        yield
    finally:
        file.unlink()


def world_with_held_moves(directory: Path, peers: int = 3, replicas: int = 0):
    from tests.support.cluster.world import ClusterWorld  # the peers start faster without it

    class HeldMoves(ClusterWorld):
        def command(self, index: int) -> list[str]:
            python, _, _, *arguments = super().command(index)
            return [python, "-m", __name__, *arguments]

    return HeldMoves(
        directory / "peers", peers, replicas=replicas or peers, environment={VARIABLE: str(directory)}
    )


def install() -> None:
    carry = runner.Run._move_batch

    async def wait_and_carry(run, progress):
        file = Path(os.environ[VARIABLE], str(progress.moved))
        while progress.batch and file.exists() and not run._is_stopping():  # noqa: ASYNC110
            await asyncio.sleep(0.002)
        return await carry(run, progress)

    runner.Run._move_batch, runner.FILES_PER_BATCH = wait_and_carry, BATCH


if __name__ == "__main__":
    install()
    runpy.run_module("tools.cli", run_name="__main__", alter_sys=True)
