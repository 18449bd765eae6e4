"""Replaces the cluster key. Any peer does it, and after a crash at any point any peer can do it again.

1. Every member reads its key files, and reports fingerprints. All that answer must have the same key at the top.
2. One epoch puts that key in use. This is the only step that cannot be undone, and it is atomic.
3. The members report until none accepts the former key, and none has a connection that was opened with it.
4. The stored secrets are sealed with the new key. Until then they open with the former one (CKEY-2).
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, NamedTuple

from atoll.errors import AtollError, Conflict, StartupError, Unavailable, invalid_argument
from peer.base.jobs.loops import every
from peer.base.remedies import NEW_KEY_ADVICE
from peer.identity.accounts.sealing import fingerprint_of
from peer.replication import messages
from peer.replication.env import Reply
from peer.replication.quorum import ask
from peer.replication.replica import Replica
from peer.services.clusterkey.held import GRACE_S, ClusterKeys
from peer.services.clusterkey.stored import RESEALED, SEALED, reseal_page
from ring.changes import with_cluster_key

ANSWER_S: Final = 5.0
SETTLE_S: Final = GRACE_S + 15.0
POLL_S: Final = 0.5
RESEAL_S: Final = 10.0
"""After this long a request seals no further page, and says where the next one goes on."""
LOOK_S: Final = 1.0
FORMER_MOST: Final = 1000


Report = messages.KeysOk


class Plan(NamedTuple):
    key: bytes
    """The fingerprint of the key that is to be in use."""
    is_new: bool
    away: list[str]
    """The names of the members that do not answer."""


class Rotation:
    """One for each peer. `lives(member)`: whether gossip takes it for alive."""

    def __init__(self, replica: Replica, keys: ClusterKeys, lives: Callable[[str], bool]) -> None:
        self._replica = replica
        self._keys = keys
        self._lives = lives
        self.is_unfinished = False
        """Whether a stored secret is known to be sealed with a former key."""
        self._looked_for = b""
        self._look_from: bytes | None = None
        replica.serve(messages.Keys, self._on_keys, votes=False)

    def _on_keys(self, message: messages.Keys, reply: Reply[Report]) -> None:
        keys, top, problem = self._keys, b"", ""
        try:
            if (first := keys.read()) in keys.former:
                problem = "its first key was in use before, and cannot come back"
            elif first == keys.in_use and keys.new:
                problem = (
                    f"the peer accepts the planned key {fingerprint_of(keys.new[0]).hex()}, which is not the first line."
                    " Removing a line withdraws no key: write that key or another new one at the top, on every machine,"
                    " and run this again. Then all others end"
                )
            top = fingerprint_of(first)
        except StartupError as error:
            problem = str(error)
        reply(Report(fingerprint_of(keys.in_use), top, keys.is_settled, problem))

    async def plan(self) -> Plan:
        """Step 1. Raises Conflict if the members' files are not ready."""
        epoch = self._replica.epoch
        reports = await self._reports()
        mine = reports[self._replica.me]
        for member, report in reports.items():
            if report.problem:
                raise _not_ready(f"the key file of {self._names([member])[0]} is unusable: {report.problem}")
        if others := self._names(one for one, report in reports.items() if report.top != mine.top):
            me = self._names([self._replica.me])[0]
            raise _not_ready(
                f"{me} has another key at the top of its file than {', '.join(others)}; {NEW_KEY_ADVICE}"
            )
        if others := self._names(
            one for one, its in reports.items() if its.in_use not in (mine.in_use, mine.top)
        ):
            raise _not_ready(
                f"{', '.join(others)} and this peer use different keys; stop the peers that were started without the old"
                " key, and run this again"
            )
        if mine.top == mine.in_use and not epoch.key_record:
            raise _not_ready(f"no peer has a new key; {NEW_KEY_ADVICE}")
        return Plan(mine.top, mine.top != mine.in_use, self._away(reports))

    async def switch(self) -> Plan:
        """Steps 1 to 3. After Unavailable the key may be replaced nevertheless."""
        known = self._replica.epoch
        plan = await self.plan()
        key = next((one for one in self._keys.new if fingerprint_of(one) == plan.key), None)
        if key is not None:
            if len(self._keys.former) >= FORMER_MOST:
                raise _not_ready(f"the key was replaced {FORMER_MOST} times, which is the limit")
            record = self._keys.record_for(key)
            await self._replica.change_ring(partial(with_cluster_key, known=known, record=record))
        until_s = self._replica.env.now() + SETTLE_S
        while True:
            reports = await self._reports()
            late = self._names(
                one for one, its in reports.items() if its.in_use != plan.key or not its.is_settled
            )
            if not late:
                return plan._replace(away=self._away(reports))
            if self._replica.env.now() >= until_s:
                raise Unavailable(f"the old key is still accepted by {', '.join(late)}; run this again")
            await self._replica.env.sleep(POLL_S)

    async def reseal(self, start: bytes) -> tuple[Counter[str], bytes | None]:
        """Step 4, for about RESEAL_S. Return the counts of `reseal_page`, and the next `start`; None at the end."""
        if start and start[0] >= len(SEALED):
            raise invalid_argument("`start` is not the `next` of an earlier answer")
        counts: Counter[str] = Counter()
        until_s = self._replica.env.now() + RESEAL_S
        following = await reseal_page(self._replica, self._keys.sealer, start or b"\0", counts)
        while following is not None and self._replica.env.now() < until_s:
            following = await reseal_page(self._replica, self._keys.sealer, following, counts)
        return counts, following

    async def watch(self) -> None:
        """Keep `is_unfinished` up to date. The secrets are read once after each start and each replacement."""
        await every(self._replica.env, LOOK_S, self._look, "a look at the sealed secrets")

    async def _look(self) -> None:
        """Stops at the first page that has a secret of a former key, and goes on there the next time."""
        keys = self._keys
        if not (keys.former and keys.is_settled):
            return
        if self._looked_for != keys.sealer.fingerprint:
            self._looked_for, self._look_from = keys.sealer.fingerprint, b"\0"
        while self._look_from is not None:
            counts: Counter[str] = Counter()
            following = await reseal_page(self._replica, keys.sealer, self._look_from, counts, dry=True)
            if counts[RESEALED]:
                break
            self._look_from = following
        self.is_unfinished = self._look_from is not None

    async def _reports(self) -> dict[str, Report]:
        """Of the members that answer. Raises Unavailable if a living one does not: it would be shut out unawares."""
        replica = self._replica
        members = list({replica.me, *(one.id for one in replica.epoch.everybody)})
        answers = await asyncio.gather(*map(self._report, members))
        reports = {
            member: report for member, report in zip(members, answers, strict=True) if report is not None
        }
        if silent := self._names(one for one in members if one not in reports and self._lives(one)):
            raise Unavailable(f"no answer from {', '.join(silent)}; run this again in a moment")
        return reports

    async def _report(self, member: str) -> Report | None:
        try:
            return await ask(self._replica.env, self._replica.send, member, messages.Keys(0), ANSWER_S)
        except AtollError:
            return None

    def _away(self, reports: dict[str, Report]) -> list[str]:
        return self._names(one.id for one in self._replica.epoch.everybody if one.id not in reports)

    def _names(self, members: Iterable[str]) -> list[str]:
        names = {one.id: one.name for one in self._replica.epoch.everybody}
        return sorted(names.get(member, member) for member in members)


def _not_ready(why: str) -> Conflict:
    return Conflict(f"the cluster key stays as it is: {why}", code="ClusterKeyNotReady", status=409)
