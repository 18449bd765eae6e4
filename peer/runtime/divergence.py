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
from typing import NoReturn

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


async def compare(
    directory: DataDir, me: str, peers: Caller, seeds: Sequence[Address], wait_message: str
) -> bool:
    """Whether the stopped peer's database has diverged from the cluster. If no majority answers, log `wait_message` and
    wait for one, as the admission would."""
    if not (ours := _remembered(directory, me)):
        return False
    if (answers := await _ask(peers, seeds)) is None:
        log.warning("%s", wait_message)
    while answers is None:
        await asyncio.sleep(RETRY_S)
        answers = await _ask(peers, seeds)
    return lineages.has_diverged(ours, answers)


def has_refused(directory: DataDir) -> bool:
    return exists(directory.rows_path.with_name(DIVERGED_NOTE))


async def refuse(directory: DataDir, name: str, peers: Caller, seeds: Sequence[Address]) -> NoReturn:
    """Note the refusal, tell the seeds, and raise StartupError with the way on."""
    with suppress(OSError):  # without the note it would rejoin once the others forget its lineage
        directory.rows_path.with_name(DIVERGED_NOTE).touch()
    await _ask(peers, seeds, diverged=name)
    problem, remedy = left_behind(directory.path, alone=False)
    raise StartupError(
        f"this disk does not join again, as an old copy of a disk was started in this cluster: {problem}; {remedy}."
        " Name all disks with this message in one export. Only then delete its database, and it joins once a majority runs:"
        f" `rm {shlex.quote(str(directory.rows_path))}*`"
    )


def _remembered(directory: DataDir, me: str) -> Lineages:
    """The lineages that the database had in its last start that voted. In later starts it may have believed other old
    copies. Empty unless the watermark can be read, and is that of this database."""
    mark = watermark.read(directory.segments_path)
    try:
        with closing(OfflineRows(directory.rows_path)) as rows:
            if mark is None or mark.member != me or watermark.is_older(rows, mark):
                return {}
            heard, starts = lineages.stored(rows), StartHistory.of(rows, rows.sequence).lineage
    except (AtollError, OSError):
        return {}
    last_boot = mark.start[0]
    own = [(boot, nonce, mark.sequence) for boot, nonce in starts if boot <= last_boot]
    return {member: lineage for member, (boot, lineage) in heard.items() if boot <= last_boot} | {me: own}


async def _ask(peers: Caller, seeds: Sequence[Address], diverged: str = "") -> Sequence[Lineages] | None:
    """What a majority of the voters know. Empty if the seeds that answer can never tell, and None if one may be able to
    later, or if none answers."""
    question = messages.Lineages(0, gather=True, diverged=diverged)
    calls = (peers.call_address(host, port, question, CALL_S) for host, port in seeds)
    cannot_tell = lacks_majority = False
    for got in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(got, Refused):  # the request to join will report it
            cannot_tell |= got.code != "Busy"
        elif isinstance(got, BaseException):  # with many hundreds of members, the answer is too large
            cannot_tell |= isinstance(got, AtollError) and got.code == "ReplyNotSent"
        elif isinstance(reply := question.reply_in(got), messages.Items):
            return list(reply.items)
        elif isinstance(reply, messages.Failed) and reply.code == "AccessDenied":  # an earlier version
            cannot_tell = True
        else:
            lacks_majority = True
    return [] if cannot_tell and not lacks_majority else None
