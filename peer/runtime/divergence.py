"""Keeps a peer from giving up its database while that may have acknowledged writes that the cluster lacks.

A peer that rejoins drops its database, because a majority has every acknowledged write. That is untrue if a member has run
from a snapshot that nobody recognised (see `agreement.lineages`).
"""

import asyncio
import logging
import shlex
from collections.abc import Sequence
from contextlib import closing, suppress
from enum import Enum, auto
from typing import NoReturn

from atoll.errors import AtollError, Refused, StartupError
from peer.base.system import exists
from peer.network.membership.addressbook import Address
from peer.replication import messages
from peer.replication.agreement import lineages
from peer.replication.agreement.identity import StartHistory
from peer.replication.agreement.lineages import Lineages
from peer.runtime.cluster_file import left_behind
from peer.runtime.join import Caller
from peer.runtime.recovery import watermark
from peer.storage.datadir import DataDir
from peer.storage.offline import OfflineRows
from peer.storage.relocation import DIVERGED_NOTE

log = logging.getLogger("atoll.peer")

CALL_S = 5.0
RETRY_S = 2.0


class _NoAnswer(Enum):
    """Why the seeds did not return the lineages."""

    NOT_YET = auto()
    """No seed answers, or one lacks a majority. The database must be kept meanwhile."""
    NEVER = auto()
    """The seeds that answer can never tell. Waiting would not help, so the database may be deleted."""


async def compare(
    directory: DataDir, me: str, peers: Caller, seeds: Sequence[Address], wait_message: str
) -> bool:
    """Whether the stopped peer's database has diverged from the cluster. If no majority answers, log `wait_message` and
    wait for one, as the admission would."""
    ours = _stored_lineages(directory, me)
    if not ours:
        return False
    answers = await _ask(peers, seeds)
    if answers is _NoAnswer.NOT_YET:
        log.warning("%s", wait_message)
    while answers is _NoAnswer.NOT_YET:
        await asyncio.sleep(RETRY_S)
        answers = await _ask(peers, seeds)
    if answers is _NoAnswer.NEVER:
        return False
    return lineages.has_diverged(ours, answers)


def has_refused(directory: DataDir) -> bool:
    return exists(directory.rows_path.with_name(DIVERGED_NOTE))


async def refuse(directory: DataDir, name: str, peers: Caller, seeds: Sequence[Address]) -> NoReturn:
    """Note the refusal, tell the seeds, and raise StartupError with the remedy."""
    with suppress(OSError):  # without the note it would rejoin once the others forget its lineage
        directory.rows_path.with_name(DIVERGED_NOTE).touch()
    await _ask(peers, seeds, diverged=name)
    problem, remedy = left_behind(directory.path, alone=False)
    raise StartupError(
        f"this disk does not join again, as an old copy of a disk was started in this cluster: {problem}; {remedy}."
        " Name all disks with this message in one export. Only then delete its database, and it joins once a majority runs:"
        f" `rm {shlex.quote(str(directory.rows_path))}*`"
    )


def _stored_lineages(directory: DataDir, me: str) -> Lineages:
    """The lineages that the database had in its last start that voted. In later starts it may have believed other old
    copies. Empty unless the watermark can be read, and is that of this database."""
    mark = watermark.read(directory.segments_path)
    try:
        with closing(OfflineRows(directory.rows_path)) as rows:
            if mark is None or mark.member != me or watermark.is_older(rows, mark):
                return {}
            heard = lineages.stored(rows)
            own_starts = StartHistory.of(rows, rows.sequence).lineage
    except AtollError, OSError:
        return {}
    last_boot = mark.start[0]
    ours = {member: lineage for member, (boot, lineage) in heard.items() if boot <= last_boot}
    ours[me] = [(boot, nonce, mark.sequence) for boot, nonce in own_starts if boot <= last_boot]
    return ours


async def _ask(peers: Caller, seeds: Sequence[Address], diverged: str = "") -> list[Lineages] | _NoAnswer:
    """The lineages that a majority of the voters know. `diverged`: the name of this peer, if it refuses to rejoin."""
    question = messages.Lineages(0, gather=True, diverged=diverged)
    calls = (peers.call_address(host, port, question, CALL_S) for host, port in seeds)
    cannot_tell = lacks_majority = False
    for response in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(response, BaseException):
            if _is_permanent(response):
                cannot_tell = True
            continue
        reply = question.reply_in(response)
        if isinstance(reply, messages.Items):
            return list(reply.items)
        lacks_majority = True
    if cannot_tell and not lacks_majority:
        return _NoAnswer.NEVER
    return _NoAnswer.NOT_YET


def _is_permanent(error: BaseException) -> bool:
    if isinstance(error, Refused):  # the request to join will report it
        return error.code != "Busy"
    # With many hundreds of members, the reply is too large to be sent.
    return isinstance(error, AtollError) and error.code == "ReplyNotSent"
