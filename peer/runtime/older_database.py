"""What a peer does if its database is older than its disk (`peer.runtime.recovery.watermark`): it does not start, and waits.

OLDER-1  The peer commits nothing, opens no segment and answers nobody. So it frees nothing, confirms no other peer with
    an old database, and starts as usual once the newer database is back.
OLDER-2  It rejoins under a new id only if every partition has a majority of voting peers, and one of them knows the start
    that the watermark names. Otherwise they may be as old as this database.
OLDER-3  The operator accepts the loss by creating DIR/use-this-disk. That approval counts once, and only after the peer has
    asked for it; an earlier one was meant for something else, such as an I/O error. The file DIR/rows/older-than-disk
    records that the peer has asked.
"""

import asyncio
import logging
import secrets
import shlex
from contextlib import closing, suppress
from pathlib import Path

from atoll.errors import AtollError, Unavailable
from peer.base.reports.disk_fault import DATABASE_IS_OLDER
from peer.base.system import exists
from peer.network.membership.addressbook import Address
from peer.network.rpc.peers import Peers
from peer.replication import messages
from peer.replication.quorum import ask
from peer.runtime import join, rejoin
from peer.runtime.cluster_file import address_book, known_cluster
from peer.runtime.realenv import LoopEnv
from peer.runtime.recovery import stale_log, watermark
from peer.runtime.recovery.watermark import Watermark
from peer.runtime.settings import PEER_FILE, PeerConfig
from peer.storage.datadir import USE_FILE, DataDir, unusable
from peer.storage.durable import sync_directory
from peer.storage.relocation import OLDER_NOTE
from ring.epoch import Epoch
from ring.eviction import lost_majorities

log = logging.getLogger("atoll.peer")

RETRY_S = 1.0


class Older(rejoin.Forgot):
    """The database of the member with the id `member` is older than the disk's watermark `mark`."""

    def __init__(self, directory: DataDir, member: str, mark: Watermark) -> None:
        super().__init__(f"the database {directory.rows_path.resolve()} is older than its disk")
        self.member, self.mark = member, mark


def approval(data: Path) -> str:
    return f"touch {shlex.quote(str(data / USE_FILE))}"


def remedy(data: Path) -> str:
    return (
        "The disk has since run with another copy of the database, such as the other half of a mirror: put that database"
        " back, and restart Atoll. If it is lost, start all other machines, and the disk rejoins by itself if they have"
        " the data. If only some do, `atoll status` there says how to go on. Otherwise, or if this one is the right"
        f" one, accept the loss of what only the other copy has: `{approval(data)}`. See"
        ' "A database is older than its disk" in docs/troubleshoot.md.'
    )


def is_older(data: Path) -> bool:
    """Whether the database of a stopped peer is older than its disk. Raises AtollError or OSError if it is unreadable."""
    with closing(stale_log.open_rows(data)) as rows:
        return watermark.is_older(rows, watermark.read(data / "segments"))


def was_asked(data: Path) -> bool:
    """Whether DIR/use-this-disk would accept an older database (OLDER-3)."""
    return exists(data / "rows" / OLDER_NOTE)


def withdraw_question(directory: DataDir) -> None:
    """Call this when the database is in use again, so that no approval is left for the next time (OLDER-3)."""
    with suppress(OSError):  # a read-only disk still starts
        _remove(directory.path / USE_FILE)
        _remove(directory.rows_path.with_name(OLDER_NOTE))


async def wait_for_decision(
    config: PeerConfig, directory: DataDir, keys: list[bytes], older: Older
) -> AtollError | None:
    """Wait, without a time limit, for other peers or the operator. Return the reason to rejoin under a new id, or None
    if the operator has accepted the database. Raises StartupError if the directory cannot be written."""
    known, book = known_cluster(directory.path), address_book(directory)
    places: dict[str, Address] = {}
    # Use a random id: this directory may be a copy, and its own id would disturb the running original (DUPLICATE-2).
    peers = rejoin.outsider(known.cluster_id, keys, places, secrets.token_hex(8))
    try:
        _ask(directory)
        while not exists(directory.path / USE_FILE):
            epoch = await join.newest_epoch(peers, (*config.join, *known.seeds))
            if epoch is not None and epoch.order >= known.order:
                if epoch.kind == "final" and epoch.member(older.mark.member) is None:
                    was_leaving = known.leaving and not known.left
                    return join.LeftOut(epoch, epoch.generation > known.generation, asked=was_leaving)
                for member in epoch.everybody:
                    places[member.id] = book.of(member.id) or (member.host, member.peer_port)
                if await _others_vouch(peers, epoch, older.mark):
                    return older
            await asyncio.sleep(RETRY_S)
        _accept(directory, older)
    except OSError as error:
        raise unusable(directory.path, error) from error
    finally:
        await peers.close()
    return None


def _ask(directory: DataDir) -> None:
    if not was_asked(directory.path):
        _remove(directory.path / USE_FILE)
        with suppress(OSError):  # without this file, an approval counts only while this process runs
            directory.rows_path.with_name(OLDER_NOTE).touch()
    if not exists(directory.path / USE_FILE):
        log.error("%s: %s. %s", directory.path, DATABASE_IS_OLDER, remedy(directory.path))


def _accept(directory: DataDir, older: Older) -> None:
    """Reset the watermark. The approval is removed last, so that the next start repeats this after a crash."""
    log.warning("%s is used with its older database, as the operator wished", directory.path)
    if rejoin.peer_id_in(directory) != older.member:  # the database is from before it rejoined
        directory.write_json(PEER_FILE, (directory.read_json(PEER_FILE) or {}) | {"id": older.member})
    watermark.write(directory.segments_path, older.mark.restarted_as(older.member))
    _remove(directory.path / USE_FILE)


def _remove(file: Path) -> None:
    if exists(file):
        file.unlink()
        sync_directory(file.parent)


async def _others_vouch(peers: Peers, epoch: Epoch, mark: Watermark) -> bool:
    """Whether the other peers have current data, so that this one may rejoin without its database (OLDER-2)."""
    members = [member.id for member in epoch.everybody]
    # A peer records nothing about itself, so a report in its own name only reads.
    answers = await asyncio.gather(*(_send_empty_report(peers, member, of=member) for member in members))
    known = dict(zip(members, answers, strict=True))
    current = [member for member in members if known[member].get(mark.member, -1) >= mark.start[0]]
    if not known.get(mark.member):  # otherwise the original runs, and this directory is a copy of it
        # The current peers take this report for that of an old copy (ID-4), and say so in their status.
        await asyncio.gather(*(_send_empty_report(peers, member, of=mark.member) for member in current))
    not_voting = {member for member in members if member not in known[member]}  # ID-5
    return bool(current or mark.start == watermark.NO_START) and not lost_majorities(epoch, not_voting)


async def _send_empty_report(peers: Peers, member: str, of: str) -> dict[str, int]:
    """Send `member` a report without any start, in the name of `of`. Return the highest boot that it has seen of each peer,
    and its own if it may vote; nothing if it is silent."""
    report = messages.Boots(0, [(of, 0, 0, 0)], 0, [watermark.NO_START])
    try:
        reply = await ask(LoopEnv(asyncio.get_running_loop()), peers.call, member, report, join.SEED_CALL_S)
    except Unavailable:
        return {}
    return {other: boot for other, boot, _, _ in sorted(reply.items)}
