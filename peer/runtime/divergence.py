"""Keeps a peer from giving up its database while that may have acknowledged writes that the cluster lacks.

A peer that rejoins drops its database, because a majority has every acknowledged write. That is untrue if a member has run
from a snapshot that nobody recognised (see `agreement.lineages`).
"""

from __future__ import annotations

import asyncio
import logging
import shlex
from collections.abc import Sequence
from contextlib import closing, suppress

from peer.base.system import exists
from peer.errors import AtollError, Refused, StartupError
from peer.membership.addressbook import Address
from peer.recovery import watermark
from peer.replication import messages
from peer.replication.agreement import lineages
from peer.replication.agreement.identity import StartHistory
from peer.replication.agreement.lineages import Lineages
from peer.runtime.cluster_file import left_behind
from peer.runtime.join import Caller
from peer.storage.datadir import DataDir
from peer.storage.offline import OfflineRows
from peer.storage.relocation import DIVERGED_NOTE

log = logging.getLogger("atoll.peer")

CALL_S = 5.0
RETRY_S = 2.0


async def refuse_if_diverged(
    directory: DataDir, me: str, peers: Caller, seeds: Sequence[Address], while_waiting: str
) -> None:
    """Raise StartupError, which says how to save the writes. Call this while the peer is stopped. It waits for a
    majority, as the admission would, and logs `while_waiting` if there is none."""
    note = directory.rows_path.with_name(DIVERGED_NOTE)
    if not (ours := _remembered(directory, me)):
        return
    if not exists(note):
        while (answers := await _ask(peers, seeds)) is None:
            if while_waiting:
                log.warning("%s", while_waiting)
            while_waiting = ""
            await asyncio.sleep(RETRY_S)
        if not lineages.has_diverged(ours, answers):
            return
        with suppress(OSError):
            note.touch()  # the others forget a former member's lineage (ID-7)
    problem, remedy = left_behind(directory.path, alone=False)
    raise StartupError(
        f"{directory.path} does not join again, as the cluster has run from an old copy of a disk: {problem}; {remedy}."
        f" Only then delete its database, and it joins: `rm {shlex.quote(str(directory.rows_path))}*`"
    )


def _remembered(directory: DataDir, me: str) -> Lineages:
    """The lineages that the database had in its last start that voted. In later starts it may have believed other old
    copies. Empty if the database or the watermark cannot be read."""
    mark = watermark.read(directory.segments_path)
    try:
        with closing(OfflineRows(directory.rows_path)) as rows:
            heard, starts = lineages.stored(rows), StartHistory.of(rows, rows.sequence).lineage
    except (AtollError, OSError):
        return {}
    if mark is None or mark.member != me:
        return {}
    voted = [start for start in starts if start[0] <= mark.start[0]]
    own = [(*start, mark.sequence) for start in voted]
    return {**lineages.heard_until(heard, mark.start[0]), me: own}


async def _ask(peers: Caller, seeds: Sequence[Address]) -> Sequence[Lineages] | None:
    """What a majority of the voters know, or None if that may be known later."""
    question = messages.Lineages(0, gather=True)
    calls = (peers.call_address(host, port, question, CALL_S) for host, port in seeds)
    answers: Sequence[Lineages] | None = None
    for got in await asyncio.gather(*calls, return_exceptions=True):
        reply = got if isinstance(got, BaseException) else question.reply_in(got)
        if isinstance(reply, messages.Items):
            return list(reply.items)
        is_earlier_version = isinstance(reply, messages.Failed) and reply.code == "AccessDenied"
        if is_earlier_version or (isinstance(reply, Refused) and reply.code != "Busy"):
            answers = []  # the request to join reports a refusal
    return answers
