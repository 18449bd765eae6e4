"""Asks owners how much they hold, for the changes of the ring that need room (`ring.room`)."""

from __future__ import annotations

from collections.abc import Callable

from peer.replication.env import Env
from peer.replication.messages import INFO
from peer.replication.quorum import Poll, Send
from ring.epoch import Epoch
from ring.room import bytes_of_a_copy

ASKED_MOST = 16
ASK_S = 2.0


async def copy_size(env: Env, send: Send, epoch: Epoch, alive: Callable[[str], bool]) -> int:
    """The bytes of one copy of everything, by the reports of the largest living owners; 0 if none answers. Owners that
    are still fetching their share count only if all are."""
    table = epoch.previous or epoch.table
    owners = sorted(filter(alive, table.member_ids), key=table.partitions_of, reverse=True)[:ASKED_MOST]
    if not owners:
        return 0
    poll = Poll(env, send, (INFO, 0), owners, ASK_S)
    await poll.run()
    reports = {member: reply[1] for member, reply in poll.oks}
    whole = {member: one for member, one in reports.items() if not one.get("healing", {}).get("fetching")}
    return bytes_of_a_copy(
        table, {member: one.get("used_bytes", 0) for member, one in (whole or reports).items()}
    )
