"""The watchers of a peer's own disk and of its twin rest while nothing can be wrong, and notice a fault in time."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock, Mock, patch

import pytest

from peer.health.status.local.vitals import Vitals
from peer.runtime.realenv import LoopEnv
from peer.runtime.resignation import Resignation
from peer.runtime.twin import EVERY_S, HANGS_S, READ_ONLY_S, Twin
from peer.storage.monitor import SILENT_S
from tools.lab.sim.machine.loop import VirtualLoop


def simulate(story: Callable[[MagicMock], Awaitable[None]]) -> None:
    """The story gets the parts of a peer in a ring of four. `env.sleep` counts the watcher's turns."""

    async def main() -> None:
        parts = MagicMock(env=LoopEnv(asyncio.get_running_loop()))
        parts.env.sleep = AsyncMock(wraps=parts.env.sleep)
        parts.changes.on_readiness, parts.state.resigning, parts.core.healing.mirror.twin = [], None, None
        parts.core.healing.release = AsyncMock(ring=Mock(members="abcd"))
        try:
            await story(parts)
        finally:
            await parts.env.close()

    VirtualLoop().run(main())


def test_a_peer_without_a_twin_looks_again_only_after_a_change() -> None:
    async def story(parts: MagicMock) -> None:
        parts.env.spawn(Twin(parts, Mock(), MagicMock()).watch(), "twin")
        await asyncio.sleep(60.1)
        assert parts.env.sleep.call_count == 0
        parts.core.healing.mirror.twin = Mock()
        with patch.object(Twin, "_advise") as advise:
            for listener in parts.changes.on_readiness:
                listener()
            await asyncio.sleep(4 * EVERY_S)
        assert advise.call_count == 4

    simulate(story)


@pytest.mark.parametrize(("fault", "limit_s"), [("read-only", READ_ONLY_S), ("hangs", HANGS_S)])
def test_a_sound_disk_is_seldom_looked_at_and_a_failed_one_resigns_in_time(
    tmp_path: Path, fault: str, limit_s: float
) -> None:
    async def story(parts: MagicMock) -> None:
        env, vitals = parts.env, Vitals(tmp_path / "rows", tmp_path)
        parts.disk.vitals, vitals.lag = vitals, Mock()
        vitals._disks[0].start_test_write = Mock()
        resignation = Resignation(parts, None, Mock())  # its twin stands in
        resignation._resign = resign = Mock()
        env.spawn(vitals.watch(), "vitals")
        env.spawn(resignation.watch(), "resignation")
        await asyncio.sleep(300)
        env.sleep.reset_mock()
        parts.core.healing.release.prepare.reset_mock()
        await asyncio.sleep(120.1)
        assert env.sleep.call_count == parts.core.healing.release.prepare.call_count == 4
        failed_s = env.now()
        if fault == "hangs":
            vitals.rows.silent = lambda: waited_s if (waited_s := env.now() - failed_s) >= SILENT_S else 0.0
        else:
            vitals.rows.refused(PermissionError(1, "refused"))
        await asyncio.sleep(limit_s - EVERY_S)
        assert parts.state.resigning and not resign.called
        await asyncio.sleep(2 * EVERY_S)
        resign.assert_called_with(hangs=fault == "hangs")

    simulate(story)
