"""When a peer with an older database may rejoin (OLDER-2), and which approvals count (OLDER-3)."""

import asyncio
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

from msgspec.structs import replace

from peer.runtime import older_database, rejoin
from peer.runtime.recovery import watermark
from peer.runtime.recovery.watermark import Watermark
from peer.runtime.settings import PEER_FILE, PeerConfig
from peer.storage.datadir import USE_FILE, DataDir
from tests.support.replication.world import Peer, SimPeers, simulate
from tests.support.waiting import until

ME, FORMER = "a" * 16, "f" * 16


def test_only_a_voting_majority_that_knows_the_last_start_vouches_for_the_data() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        peers, epoch = SimpleNamespace(call=a.replica.send), a.replica.epoch
        boot, nonce = c.replica.identity.start
        await older_database._others_vouch(peers, epoch, Watermark(c.id, (boot, nonce)))
        assert not a.replica.identity.old_copies, "a copy of a running peer does not accuse it"
        c.crash()
        known = a.replica.identity.seen.table()
        assert not await older_database._others_vouch(peers, epoch, Watermark(c.id, (boot + 1, nonce)))
        assert not a.replica.identity.old_copies
        assert await older_database._others_vouch(peers, epoch, Watermark(c.id, (boot, nonce)))
        assert a.replica.identity.old_copies == {c.id}
        assert a.replica.identity.seen.table() == known, "asking records no start"
        b.replica.identity.confirmed = False
        assert not await older_database._others_vouch(peers, epoch, Watermark(c.id, (boot, nonce)))

    simulate(scenario)


def test_an_approval_counts_only_after_the_question_and_only_once(tmp_path: Path) -> None:
    mark, approval = Watermark(ME, (3, 7), 40, former=(FORMER,)), tmp_path / USE_FILE

    async def scenario(directory: DataDir) -> None:
        older = older_database.Older(directory, FORMER, mark)
        for _ in range(2):
            directory.write_json(PEER_FILE, {"id": ME})
            watermark.write(directory.segments_path, mark)
            inode = (directory.segments_path / watermark.FILE).stat().st_ino
            approval.touch()
            waiting = asyncio.create_task(
                older_database.wait_for_decision(PeerConfig(data=tmp_path), directory, [], older)
            )
            await until(lambda: older_database.was_asked(tmp_path))
            assert not approval.exists() and watermark.read(directory.segments_path) == replace(
                mark, inode=inode
            )
            approval.touch()
            assert await waiting is None and not approval.exists()
            assert rejoin.peer_id_in(directory) == FORMER
            assert watermark.read(directory.segments_path) == Watermark(FORMER, former=(ME,), inode=inode)
            older_database.withdraw_question(directory)

    with closing(DataDir.open(tmp_path)) as directory:
        asyncio.run(scenario(directory))
