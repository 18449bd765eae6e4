"""Asks members what they hold, for the changes of the ring that need room (`ring.room`) or remove fragments."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from peer.base.reports.report import Report
from peer.replication import messages
from peer.replication.env import Env
from peer.replication.quorum import Poll, Send
from ring.epoch import Epoch
from ring.room import bytes_of_a_copy, bytes_of_a_fragment

ASKED_MOST = 16
ASK_S = 2.0

Reports = dict[str, Report]


class Sizes(NamedTuple):
    """The last arguments of `ring.eviction.obstacles`."""

    copy_bytes: int = 0
    fragment_bytes: int = 0
    lacking: frozenset[str] = frozenset()


async def copy_size(env: Env, send: Send, epoch: Epoch, alive: Callable[[str], bool]) -> int:
    """The bytes of one copy of everything, by the reports of the largest living owners; 0 if none answers. Owners that
    are still fetching their share count only if all are. Fragments count as if they were copies."""
    table = epoch.previous or epoch.table
    owners = sorted(filter(alive, table.member_ids), key=table.partitions_of, reverse=True)[:ASKED_MOST]
    reports = _whole(await reports_of(env, send, owners))
    return bytes_of_a_copy(table, {member: one.get("used_bytes", 0) for member, one in reports.items()})


async def sizes(env: Env, send: Send, epoch: Epoch, alive: Callable[[str], bool]) -> Sizes:
    """`copy_size`, unless the ring has fragments. Then all living members are asked, and fragments are told apart."""
    if not epoch.has_fragments:
        return Sizes(await copy_size(env, send, epoch, alive))
    reports = await reports_of(env, send, [one.id for one in epoch.members if alive(one.id)])
    lacking = frozenset(member for member, one in reports.items() if one.get("healing", {}).get("missing"))
    copies, fragments = {}, {}
    for member, one in _whole(reports).items():
        coding = one.get("healing", {}).get("coding", {}) if epoch.seats is not None else {}
        fragments[member] = coding.get("held_bytes", 0)
        copies[member] = max(0, one.get("used_bytes", 0) - fragments[member])
    fragment_bytes = 0 if epoch.seats is None else bytes_of_a_fragment(epoch.seats, fragments)
    return Sizes(bytes_of_a_copy(epoch.previous or epoch.table, copies), fragment_bytes, lacking)


async def reports_of(env: Env, send: Send, members: Sequence[str]) -> Reports:
    if not members:
        return {}
    poll = Poll(env, send, messages.Info(0), members, ASK_S)
    await poll.run()
    return {member: reply.report for member, reply in poll.oks}


def _whole(reports: Reports) -> Reports:
    return {
        member: one for member, one in reports.items() if not one.get("healing", {}).get("fetching")
    } or reports
