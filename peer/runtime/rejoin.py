"""Returns a peer that has lost its database to the ring: automatically, under a new id, in the place of its former one.

The database holds the promises that the peer has made, so without it the former id must never vote again. The peer still
has its segments, the cluster's key, its options (DIR/peer.json), and the other peers' addresses with its own zone and
weight (DIR/cluster.json). A peer also returns in this way if its directory is an old copy, if it was removed while it
was away or unreachable, or if an operator's override made a ring (of a higher generation) without it.

REJOIN-1  The new id is durable (DIR/return.json) before any member is asked to admit it. So a start after a crash
    continues with the same id.
REJOIN-2  The former database stays in place until the ring has admitted the peer. Admission needs a majority, from which
    the peer then copies its registers. The former database is moved to `rows/lost/`, and deleted when the ring is final
    without the former id. After an override it is not deleted: it may hold the only copy of some registers, and `atoll
    recover export` reads it. A later return only renames it. While it exists, nothing is freed in the segments that it
    may name (`watermark_keeper`).
REJOIN-3  If a member still answers under the former id, it is not replaced (`join.admit`). So a copied directory does
    not become a second peer.
REJOIN-4  If the directory has no `peer.json`, the database does not count as lost, because the disk may not be mounted yet.
REJOIN-5  A peer that an operator has removed or replaced is refused (`healing.former`). It returns only if it is started
    with DIR/use-this-disk, and then asks as a new member. It is not refused if it has the name and address of a dead
    member. That successor may have been an empty mount point, which joined without anybody asking for it.
"""

import asyncio
import itertools
import logging
import random
import secrets
import shutil
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, NoReturn

from atoll.errors import AtollError, StartupError, Unavailable
from peer.base.system import exists
from peer.network.membership.addressbook import Address, AddressBook
from peer.network.rpc.hello import Hello
from peer.network.rpc.peers import Peers
from peer.replication import meta
from peer.replication.healing.departure import Removed
from peer.runtime import divergence
from peer.runtime.cluster_file import known_cluster, note_cluster
from peer.runtime.join import join, member_of, seeds_of
from peer.runtime.recovery.override import write_ring
from peer.runtime.settings import PEER_FILE, PeerConfig, damaged_message
from peer.storage.datadir import PID_FILE, RETURN_FILE, DataDir, read_json
from peer.storage.durable import sync_directory
from ring.epoch import Epoch
from ring.levels import WIRE_LEVEL

log = logging.getLogger("atoll.peer")

MEMBER_KEY = b"member"
MERGED_KEY = b"merged"
NO_MAJORITY = (
    "this peer goes on asking. Start the peers that are down. If so many have lost their databases or disks that the rest"
    " has no majority, only an operator can decide to go on without them: `atoll recover epoch`"
    " (docs/troubleshoot.md, A lost majority)"
)
NOT_ADMITTED = "it waits to be admitted under a new id"
ADMITTED = "it was admitted under a new id, and starts"
IF_NOT_ADMITTED = (
    "That needs a majority, so start the peers that are down. If most have lost their databases, stop Atoll and"
    ' put the complete databases back, or see "A lost majority" in docs/troubleshoot.md'
)


class Forgot(AtollError):
    """This peer's database is gone or cannot be trusted, so the peer must not vote under its id again."""

    code = "Amnesia"


@dataclass(frozen=True, slots=True)
class Return:
    """The content of DIR/return.json: the id under which a peer comes back, and its former id."""

    id: str
    former: str
    keep: bool = False  # an override was known when the return began
    generation: int = 0  # that of DIR/cluster.json then; 0.33.1 stored none, so every override counts

    def keeps_database(self, generation: int) -> bool:
        """Whether the former database predates an override, given the ring's present generation."""
        return self.keep or self.generation < generation


def pending(directory: DataDir) -> Return | None:
    """The unfinished return to the ring that DIR/return.json records; None if there is none. Raises StartupError if the
    file is damaged."""
    kept = directory.read_json(RETURN_FILE)
    if kept is None:
        return None
    try:
        generation = int(kept["generation"]) if "generation" in kept else 0
        return Return(str(kept["id"]), str(kept["former"]), bool(kept["keep"]), generation)
    except TypeError, KeyError, ValueError:
        raise StartupError(f"{directory.path / RETURN_FILE} is damaged: remove it") from None


def peer_id_in(directory: DataDir) -> str:
    """The id of the peer that entered a ring with this directory; "" if none did (REJOIN-4). Raises StartupError if
    DIR/peer.json is damaged."""
    kept = directory.read_json(PEER_FILE)
    if kept is None:
        return ""
    if not isinstance(kept, dict) or not isinstance(kept.get("id"), str):
        raise StartupError(damaged_message(directory.path / PEER_FILE))
    return str(kept["id"])


def is_waiting(data: Path) -> bool:
    """Whether the peer that runs in `data` has asked for a new id, and has not started under it yet. Raises OSError,
    StartupError."""
    back, options = read_json(data / RETURN_FILE), read_json(data / PEER_FILE)
    if not (isinstance(back, dict) and isinstance(options, dict) and back.get("former") == options.get("id")):
        return False
    # The file of an earlier process stays if the database was put back instead.
    return (data / RETURN_FILE).stat().st_mtime_ns >= (data / PID_FILE).stat().st_mtime_ns


def check_database(directory: DataDir) -> None:
    """Raise Forgot if a peer has run here, but its metadata database is missing or empty."""
    rows = directory.rows_path
    if peer_id_in(directory) and not (exists(rows) and rows.stat().st_size):
        raise Forgot(f"the metadata database {rows} is {'empty' if exists(rows) else 'missing'}")


def check_owner(directory: DataDir, member_id: str) -> None:
    """Check that the database, whose member id is `member_id`, belongs to the peer of this directory.

    Raises Forgot if a peer has run here and the database has no id (""). Raises StartupError if the id is that of
    another peer, and not the one under which this peer comes back.
    """
    known, rows = peer_id_in(directory), directory.rows_path
    if known and not member_id:
        raise Forgot(f"the metadata database {rows} is empty")
    if known and known != member_id:
        back = pending(directory)
        if back is None or (back.id, back.former) != (member_id, known):
            raise StartupError(
                f"{directory.path} belongs to the peer with id {known}, but its metadata database {rows} to the one with id"
                f" {member_id}: put each into its own directory; if this peer's is lost, remove the other one from here"
            )


async def come_back(
    config: PeerConfig, directory: DataDir, keys: list[bytes], why: AtollError, *, keep: bool = False,
    is_approved: bool = False,
) -> None:  # fmt: skip
    """Ask to be admitted under a new id, for as long as it takes, then prepare the directory for a start under that id.
    The task may be cancelled at any time; a later call continues from there.

    `keys` are the cluster keys, and `why` the reason for the return. With `keep`, the former database is kept after the
    return. Raises StartupError if a seed refuses this peer, if no address is known, or if a JSON file of the directory
    is damaged, and as `divergence.refuse`. Raises Invalid if the only known address is this peer's own. Raises
    Removed if an operator has removed this peer, unless its return `is_approved` (REJOIN-5).
    """
    back = _begin(directory, keep=keep)
    known = known_cluster(directory.path)
    asked = replace(config, found=False, join=tuple(dict.fromkeys((*config.join, *known.seeds))))
    if not asked.join:
        raise StartupError(
            f"{why}, and {directory.path} has no address of another peer of the cluster: name one with --join HOST:PEERPORT."
            " If there was no other peer, the cluster's data is lost unless you can restore the database"
        )
    member = member_of(asked, back.id, directory.total_bytes)
    if known.weight:
        member = replace(member, zone=known.zone, weight=known.weight)
    peers = outsider(known.cluster_id, keys, places={})
    drops_database = not (back.keep or isinstance(why, Forgot))
    try:
        seeds = seeds_of(asked)
        waiting = f"{why}. This peer waits to be admitted under the new id {back.id}. {IF_NOT_ADMITTED}"
        if divergence.has_refused(directory) or (
            drops_database and await divergence.compare(directory, back.former, peers, seeds, waiting)
        ):
            await divergence.refuse(directory, member_of(asked, back.former, 1).name, peers, seeds)
        log.warning(
            "%s. This peer keeps its chunks, and comes back under the new id %s, in the place of %s, once the others"
            " admit it. %s",
            why, back.id, back.former, IF_NOT_ADMITTED,
        )  # fmt: skip
        try:
            epoch = await _admitted(asked, member, peers, back.former)
        except Removed:
            if not is_approved:
                raise
            epoch = await _admitted(asked, member, peers, former="")
    finally:
        await peers.close()
    await _exchange(directory, back, epoch)
    log.info("admitted in epoch %d.%d under the id %s", epoch.generation, epoch.number, back.id)


def _begin(directory: DataDir, *, keep: bool) -> Return:
    """Continue the unfinished return to the ring, or begin one with a new id, and write it to DIR/return.json
    (REJOIN-1). With `keep`, the former database is kept after the return. A new return may rename `rows/lost/`
    (`_preserve`)."""
    former, generation = peer_id_in(directory), known_cluster(directory.path).generation
    back = pending(directory)
    if back is None or back.former != former:
        if back is None or back.keeps_database(generation) or keep:
            _preserve(directory.lost_path)
        back = Return(secrets.token_hex(8), former, keep, generation)
    back = replace(back, keep=back.keep or keep)
    directory.write_json(RETURN_FILE, asdict(back))
    return back


def _preserve(lost: Path) -> None:
    """Rename what an earlier return has left in `lost` to the first free one of `lost-1`, `lost-2` and so on. So the next
    return neither deletes it, nor keeps it instead of the present database (REJOIN-2)."""
    if exists(lost):
        names = (lost.with_name(f"{lost.name}-{number}") for number in itertools.count(1))
        kept = lost.rename(next(name for name in names if not exists(name)))
        sync_directory(lost.parent)
        log.warning(
            "%s, from an earlier return to the ring, is now %s; remove it when it is not needed", lost, kept
        )


async def _admitted(config: PeerConfig, member: Any, peers: Peers, former: str) -> Epoch:
    """Ask until a seed admits this peer. Return the epoch. Raises StartupError if a seed refuses it, Invalid if the
    only seed is this peer."""
    while True:
        try:
            return await join(config, member, peers, former)
        except Unavailable as error:
            log.warning("%s; %s", error, NO_MAJORITY)
            # Change the order: if many addresses are silent, there was no time to ask the last ones.
            config = replace(config, join=tuple(random.sample(config.join, len(config.join))))


def outsider(cluster_id: str, keys: list[bytes], places: Mapping[str, Address], member_id: str = "") -> Peers:
    """Connections for a peer that may not act as a member. Without an id it may only ask to join. The caller closes them."""
    return Peers(
        lambda: Hello(cluster_id, member_id, 0, WIRE_LEVEL, 0), lambda: keys, _answer_nothing, places.get
    )


def _answer_nothing(sender: str, message: list[Any], reply: Callable[[Any], None]) -> None:
    """Answer any request with Unavailable."""
    reply(Unavailable("this peer waits to be admitted"))


async def _exchange(directory: DataDir, back: Return, epoch: Epoch) -> None:
    """Move the former database away or delete it (`_put_aside`), and put a new one, with the new id and the ring, in
    its place (REJOIN-2).

    All files stay within `rows/`, which may be a disk of its own. A crash leaves the former database, the new one, or
    none. If the new one is missing, the next start begins the return again.
    """
    place = directory.rows_path
    fresh = place.parent / "new"
    shutil.rmtree(fresh, ignore_errors=True)
    fresh.mkdir(mode=0o700)
    generation = epoch.generation.to_bytes(8, "big")
    writes = [meta.write(MEMBER_KEY, back.id.encode()), meta.write(MERGED_KEY, generation)]
    await write_ring(fresh / place.name, epoch, writes)
    _put_aside(place, directory.lost_path)
    for file in sorted(fresh.iterdir(), reverse=True):  # write-ahead logs before their database
        file.rename(place.parent / file.name)
        sync_directory(place.parent)
    fresh.rmdir()


def _put_aside(place: Path, aside: Path) -> None:
    """Move the database at `place` to `aside`/rows. If `aside` exists already, delete the database instead.

    The database file is moved before its write-ahead logs. In the other order, a crash could leave the database without
    its logs, which is an old copy, and the next start would use it. After a crash the next call continues; `aside`
    exists only when it is complete.
    """
    rows, moving = place.parent, aside.with_name(f"{aside.name}.new")
    files = sorted(rows.glob(f"{place.name}*"))
    if exists(aside):  # from an earlier loss; it holds more than a database that was made since
        for file in files:
            file.unlink()
            sync_directory(rows)
        shutil.rmtree(moving, ignore_errors=True)
    elif files or exists(moving):
        (moving / "rows").mkdir(mode=0o700, parents=True, exist_ok=True)
        for file in files:
            file.rename(moving / "rows" / file.name)
            sync_directory(moving / "rows")
            sync_directory(rows)
        sync_directory(moving)
        moving.rename(aside)
        sync_directory(rows)


def _finish(directory: DataDir, me: str, epoch: Epoch) -> None:
    """Complete this peer's return to the ring: remove DIR/return.json and, unless there was an override, `rows/lost/`.
    Does nothing unless a return as `me` is pending, and `epoch` is final, with `me` and without the former id. Raises
    OSError, or StartupError if DIR/return.json is damaged."""
    back = pending(directory)
    over = epoch.kind == "final" and epoch.member(me) is not None
    if back is None or back.id != me or not over or epoch.member(back.former) is not None:
        return
    if exists(directory.lost_path) and back.keeps_database(epoch.generation):
        log.warning(
            "%s holds the registers this peer had before the override; `atoll recover export` reads what only it had. Remove"
            " it when it is not needed", directory.lost_path,
        )  # fmt: skip
    else:
        shutil.rmtree(directory.lost_path, ignore_errors=True)
    (directory.path / RETURN_FILE).unlink()


def kept_databases(directory: DataDir, me: str, generation: int) -> list[Path]:
    """The former databases, except one that `_finish` is going to delete. Raises OSError."""
    back = None
    with suppress(StartupError):  # with a damaged file, `_finish` deletes nothing
        back = pending(directory)
    is_ordinary = back is not None and back.id == me and not back.keeps_database(generation)
    return [path for path in directory.former_databases() if not is_ordinary or path != directory.lost_path]


async def keep_ring(directory: DataDir, me: str, ring: Callable[[], Epoch], book: AddressBook) -> NoReturn:
    """Write DIR/cluster.json now, and whenever the ring, or an address in it, changes. If this peer is returning to the
    ring, also complete the return (`_finish`) once the ring is final without its former id. Errors of these files are
    logged, and the next change tries again. Never returns."""
    while True:
        book.changed.clear()
        epoch = ring()
        try:
            await asyncio.to_thread(note_cluster, directory, me, epoch, book.kept())
            await asyncio.to_thread(_finish, directory, me, epoch)
        except (OSError, StartupError) as error:
            # Such as a full disk, or a damaged DIR/return.json. The next change tries again.
            log.warning("cannot note the ring in %s: %s", directory.path, error)
        await book.changed.wait()
