"""What a leader's rounds and claims do when something happens in their middle (BACKUP-1, BACKUP-7), in simulated time."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from peer.services.backup import journal
from peer.services.backup.leader import events
from peer.services.backup.leader.claims import ClaimPhase
from peer.services.backup.leader.coverage import Coverage
from peer.services.backup.leader.rounds import JournalReader
from peer.services.backup.records import Progress
from peer.services.backup.target.claims import Cover
from tests.support.backup.schedules import put, run
from tools.lab.sim.backup.world import CLAIMS, NAME, BackupWorld


def leader(world: BackupWorld) -> Any:
    return world.backups[world.leader().name]._local[NAME].leader


def test_a_round_reads_every_page_of_a_journal() -> None:
    async def schedule(world: BackupWorld) -> None:
        lead = leader(world)
        with patch.object(journal, "PAGE", 1):
            with patch.object(JournalReader, "read_round", return_value=None):
                for number in range(4):
                    await put(world, number)
                await asyncio.sleep(1)  # a put is acknowledged before its last owner has stored it
            await world.leader().request(lead._reader.read_round)
        read = dict(lead.claims.journals.cursors)
        await asyncio.sleep(10)
        assert lead.claims.journals.cursors[world.leader().id] == read[world.leader().id]

    run(schedule)


def test_a_round_in_which_the_ring_changes_does_not_count() -> None:
    async def schedule(world: BackupWorld) -> None:
        rounds = leader(world)._reader
        replica = SimpleNamespace(epoch=rounds._replica.epoch, may_be_alive=bool, tag=0)

        async def pull(member: str, tag: int) -> bool:
            replica.epoch = replace(replica.epoch)
            return True

        with patch.object(rounds, "_replica", replica), patch.object(rounds, "_pull", pull):
            assert await world.leader().request(rounds.read_round) is None

    run(schedule)


def test_a_claim_that_is_withdrawn_while_it_waits_for_the_register_is_not_stored() -> None:
    async def schedule(world: BackupWorld) -> None:
        lead, stored = leader(world), []
        host = lead.register._host

        async def change(how: Callable[[Progress], Progress]) -> Progress:
            stored.append(await host.change_progress(how))
            return stored[-1]

        async def withdraw_in_between() -> None:
            async with lead.register.lock:
                round = events.Round(
                    lead.claims.round, lead.claims.complete_us, lead.claims.journals.progress_fields()
                )
                lead.claims.phase = ClaimPhase.STORING
                lead.claims.on(events.FileLost())
            await lead._claim_task.store_claim(round)

        with patch.object(lead.register, "_host", host._replace(change_progress=change)):
            await world.leader().request(withdraw_in_between)
        assert not any(progress.complete_us for progress in stored)

    run(schedule)


def test_after_a_withdrawal_only_what_the_target_says_is_covered() -> None:
    async def schedule(world: BackupWorld) -> None:
        lead = leader(world)
        assert (await world.leader().request(lead._claim_task.load_cover)).covered_us
        for name in [name for name in world.target.files if name.startswith(CLAIMS)]:
            del world.target.files[name]
        await world.leader().request(lambda: lead._dispatch(events.TargetRolledBack()))
        assert await world.leader().request(lead._claim_task.load_cover) == Cover()

    run(schedule, damages=True)


def test_the_time_of_each_change_in_a_journal_is_checked_against_earlier_rounds() -> None:
    """Goal (COVER-2): a slow clock may have dated it before one of them."""

    async def schedule(world: BackupWorld) -> None:
        with patch.object(
            Coverage, "record_change", autospec=True, side_effect=Coverage.record_change
        ) as noted:
            await put(world, 0)
            assert await world.until_complete()
        assert noted.called

    run(schedule)
