"""Keeps a peer from giving up its database while that may have acknowledged writes that the cluster lacks.

A peer that rejoins drops its database, because a majority has every acknowledged write. That is untrue if a member runs from
a snapshot that nobody recognised, because the only peer that knew better was lost (see `agreement.identity`). The original
disks then know of a start that the cluster has never seen.
"""

from __future__ import annotations

import asyncio
import secrets
import shlex
from collections.abc import Collection, Mapping
from contextlib import closing

from peer.errors import AtollError, StartupError
from peer.recovery import watermark
from peer.replication.agreement.identity import Start, stored_starts
from peer.replication.messages import Boot
from peer.runtime import join, rejoin
from peer.runtime.cluster_file import address_book, known_cluster, left_behind
from peer.runtime.older_database import starts_known_to
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import DataDir
from peer.storage.offline import OfflineRows


def has_diverged(
    me: str, voted_in: Start, seen: Collection[Boot], answers: Mapping[str, Collection[Boot]]
) -> bool:
    """Whether this peer remembers a start that the cluster has replaced by another one.

    `voted_in` is its last confirmed start, and `seen` what it knows of the others. `answers` has what each member knows
    now. A copy that was started more often than its original is not recognised.
    """
    mine = {(boot, nonce) for items in answers.values() for of, boot, _, nonce in items if of == me}
    if voted_in not in mine and any(boot == voted_in[0] for boot, _ in mine):
        return True
    # Others may lag, so only a member's own answer shows its present start.
    running = {
        of: (boot, nonce) for member, items in answers.items() for of, boot, _, nonce in items if of == member
    }
    return any(
        of in running and boot >= running[of][0] and (boot, nonce) != running[of]
        for of, boot, _, nonce in seen
    )


async def refuse_if_diverged(config: PeerConfig, directory: DataDir, keys: list[bytes]) -> None:
    """Call this while the peer is stopped. Raises StartupError, which says how to save the writes."""
    try:
        with closing(OfflineRows(directory.rows_path)) as rows:
            seen = stored_starts(rows)
    except (AtollError, OSError):
        return  # nothing could be saved from it
    me, mark = rejoin.peer_id_in(directory), watermark.read(directory.segments_path)
    voted_in = mark.start if mark is not None and mark.member == me else watermark.NO_START
    if has_diverged(me, voted_in, seen, await _ask_members(config, directory, keys)):
        problem, remedy = left_behind(directory.path, alone=False)
        raise StartupError(
            f"{directory.path} does not join again, as a member was started from a snapshot: {problem}; {remedy}."
            f" Then let it join: `rm {shlex.quote(str(directory.rows_path))}*`"
        )


async def _ask_members(config: PeerConfig, directory: DataDir, keys: list[bytes]) -> dict[str, list[Boot]]:
    known, book = known_cluster(directory.path), address_book(directory)
    places: dict[str, tuple[str, int]] = {}
    peers = rejoin.outsider(known.cluster_id, keys, places, secrets.token_hex(8))
    try:
        epoch = await join.newest_epoch(peers, (*config.join, *known.seeds))
        for member in epoch.everybody if epoch is not None else ():
            places[member.id] = book.of(member.id) or (member.host, member.peer_port)
        answers = await asyncio.gather(*(starts_known_to(peers, member, of=member) for member in places))
        return dict(zip(places, answers, strict=True))
    finally:
        await peers.close()
