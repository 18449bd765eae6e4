"""For a week after the upgrade to the gate, warns of buckets whose Deny now applies to the API as well as to S3.

A peer looks through the buckets once, at its first start with the gate on an older disk, and keeps the result in `meta`.
"""

import logging
from contextlib import suppress
from typing import Final

from atoll.errors import AtollError, NotFound
from peer.base.times import SECOND_US
from peer.identity.access.policy import DENY, Policy
from peer.identity.access.rules import owner_of, policy_in
from peer.objects.buckets import rights_id
from peer.objects.callers import as_system
from peer.objects.store import Objects
from peer.replication.replica import Replica

log = logging.getLogger("peer.access.notice")

ROW: Final = b"access/widened"
SHOWN_US: Final = 7 * 86_400 * SECOND_US
MAX_NAMES: Final = 100
PAGE: Final = 100
RETRY_S: Final = 10.0


class Widened:
    """The buckets whose policy denied their own tenant something when this peer was upgraded."""

    def __init__(self, replica: Replica, objects: Objects) -> None:
        self._replica = replica
        self._objects = objects
        self._until_us = replica.env.wall_us() + SHOWN_US
        self._names: list[str] = []

    def names(self) -> list[str]:
        return self._names if self._replica.env.wall_us() < self._until_us else []

    async def look(self) -> None:
        """Find the buckets, unless an earlier start has. Tries again while the cluster is out of reach."""
        env, stored = self._replica.env, self._replica.notes.load(ROW, None)
        if stored is not None:
            self._until_us, self._names = stored
            return
        after: str | None = "" if self._replica.identity.boot > 1 else None
        while after is not None and len(self._names) < MAX_NAMES and env.wall_us() < self._until_us:
            try:
                names, after = await self._page(after)
                self._names = [*self._names, *names][:MAX_NAMES]
            except AtollError as error:
                log.debug("cannot look for policies with a Deny yet: %s", error)
                await env.sleep(RETRY_S)
        with suppress(AtollError):  # then the next start looks again
            await self._replica.notes.keep(ROW, [self._until_us, self._names])

    async def _page(self, after: str) -> tuple[list[str], str | None]:
        buckets, rest = await self._objects.buckets.page(after, PAGE)
        names = []
        for name in [bucket.name for bucket in buckets if rights_id(bucket)]:
            with as_system(), suppress(NotFound):
                bucket, rights = await self._objects.rights.judging(name)
                policy = policy_in(rights, name)
                if policy and _denies(policy, owner_of(self._replica.epoch.cluster_id, bucket.tenant)):
                    names.append(name)
        return names, rest


def _denies(policy: Policy, tenant: str) -> bool:
    """Whether a Deny can apply to a user of this tenant. Others never had access through the API."""
    return any(
        stmt.who.isdisjoint(("*", tenant))
        if stmt.others
        else any(id.startswith(("*", tenant)) for id in stmt.who)
        for stmt in policy.statements
        if stmt.effect == DENY
    )
