"""The worker that removes expired and orphaned records. They have no effect any more, so this is not urgent.

Hourly (`--upkeep-every`), each peer scans its own copies in the shards of which it is the first living owner.

SWEEP-1  A record is removed only if its value in the register has expired. So an outdated copy does no harm.
SWEEP-2  A record is also removed if its user is gone. Such records are left when a peer dies while it deletes or creates
    a user. Finding them takes a read of each user, so a pass looks for them in one shard of PASSES.

A new kind of record needs a line in `rules`.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from atoll.errors import Corrupt
from peer.base.jobs.workers import Job, PassWorker
from peer.base.times import SECOND_US
from peer.identity.accounts import links
from peer.identity.accounts.audit import RETENTION_S
from peer.identity.accounts.named_records import name_key
from peer.identity.accounts.records import ROOT_USER, Group, Link, Policy, Reference, Tenant
from peer.identity.accounts.removal import delete_tenant, delete_user
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.shares import row_of_share
from peer.identity.accounts.tables import SHARDS, Table
from peer.identity.accounts.tenants import MADE_FOR
from peer.identity.accounts.users import KIND
from peer.objects.buckets import Buckets
from peer.objects.callers import OPERATORS
from peer.replication.env import RowStore, warm_rows
from peer.replication.keys import PREFIX_BYTES
from peer.replication.ownrows import ROWS_A_PAGE, OwnRows
from peer.replication.replica import Replica

PASS_EVERY_S: Final = 3600.0
PASSES: Final = 24
CONCURRENCY: Final = 8
SHARDS_PER_STEP: Final = 16
KEY_SHOWN_S: Final = 7 * 86_400
"""An access key is listed for this long after it has expired; a given one until it is revoked (GIVEN-2)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule[R: tuple[Any, ...]]:
    """When the records of a table are removed."""

    table: Table[R]
    over: Callable[[int, R], bool] = lambda now_us, record: False
    """Whether a record has expired at this time, in µs since 1970."""
    owner: Callable[[bytes, R], tuple[Table[Any], bytes] | None] = lambda key, record: None
    """(key, record) -> the table and key of its owner, such as its user. Without that owner it is removed (SWEEP-2)."""
    remove: Callable[[R], Awaitable[None]] | None = None
    """How a record is removed, if deleting it is not enough. May raise Conflict; then the record stays."""
    update: Callable[[R], Awaitable[None]] | None = None
    """Called instead, for a rule that changes its records and removes none."""
    in_order: bool = False
    """Whether a shard's records are sorted by expiry, so that its scan can stop at the first valid one."""


def ended(kept_s: float = 0.0) -> Callable[[int, Any], bool]:
    """A `Rule.over` that holds from `kept_s` after a record's `until_us`, unless that is 0."""
    return lambda now_us, record: bool(0 < record.until_us <= now_us - kept_s * SECOND_US)


def rules(accounts: Accounts, buckets: Buckets) -> Sequence[Rule[Any]]:
    tables, users = accounts.tables, accounts.users
    expired = ended(KEY_SHOWN_S)

    def user_of(key: bytes, record: tuple[Any, ...]) -> tuple[Table[Any], bytes] | None:
        """The table and id of the user whose id is the record's first field; None for what the root key made."""
        return None if record[0] == ROOT_USER else (tables.users, record[0])

    def named(key: bytes, reference: Reference) -> tuple[Table[Any], bytes]:
        return tables.users if key.startswith(KIND) else tables.tenants, reference.id

    def made_for(key: bytes, tenant: Tenant) -> tuple[Table[Any], bytes] | None:
        user = (tenant.more or {}).get(MADE_FOR)
        return None if user is None else (tables.users, user)

    def tenant_of(key: bytes, record: Policy | Group) -> tuple[Table[Any], bytes] | None:
        return None if record.tenant == OPERATORS else (tables.tenants, record.tenant)

    def recipient_of(key: bytes, link: Link) -> tuple[Table[Any], bytes] | None:
        if (to := link.to) is None:
            return None
        return (tables.users, to.user) if to.user else (tables.groups, name_key(to.tenant, to.group))

    return (
        Rule(
            table=tables.users, over=lambda now_us, user: users.is_stale(user, now_us),
            remove=partial(delete_user, accounts, buckets),
        ),
        Rule(table=tables.tenants, owner=made_for, remove=partial(delete_tenant, accounts, buckets)),
        Rule(table=tables.policies, owner=tenant_of),
        Rule(table=tables.groups, owner=tenant_of),
        Rule(table=tables.names, owner=named),
        Rule(table=tables.emails, owner=user_of),
        Rule(
            table=accounts.providers.table, over=lambda now_us, provider: provider.awaits_lapse,
            update=accounts.providers.begin_lapse,  # PROVIDER-3
        ),
        Rule(table=accounts.providers.subjects, owner=user_of),
        Rule(table=tables.keys, owner=user_of, over=lambda now_us, key: not key.is_given and expired(now_us, key)),
        Rule(table=tables.links, owner=user_of, over=ended(links.RETENTION_S)),
        Rule(table=tables.links, owner=recipient_of),
        Rule(table=tables.recipients, owner=lambda key, entry: (tables.links, row_of_share(entry.id))),
        Rule(table=tables.makers, owner=user_of),
        Rule(table=tables.proofs, owner=user_of, over=ended()),
        Rule(table=tables.tries, over=ended()),
        Rule(table=tables.sessions, owner=user_of, over=lambda now_us, one: accounts.sessions.is_expired(one, now_us)),
        Rule(table=tables.audit, over=lambda now_us, row: row.time_us <= now_us - RETENTION_S * SECOND_US, in_order=True),
    )  # fmt: skip


class Sweep(PassWorker):
    """Removes the records for which this peer is responsible."""

    name = "sweep"

    def __init__(
        self, replica: Replica, rows: RowStore, rules: Sequence[Rule[Any]], *, pass_every_s: float = PASS_EVERY_S,
        urgent: Callable[[], Awaitable[list[Job]]] | None = None,
    ) -> None:  # fmt: skip
        """`pass_every_s`: from the end of one pass to the beginning of the next. `urgent` returns jobs that do not wait
        for a pass. It is called at least once a minute."""
        super().__init__(replica.env, pass_every_s)
        self._replica = replica
        self._own = OwnRows(replica, rows)
        self._rules = rules
        self._urgent = urgent
        self._rule = self._shard = 0
        self._row = b""
        """Where to go on in the shard; b"" at its beginning."""
        self._turn = int(self.env.rng.random() * PASSES)
        """This pass looks for records of deleted users in each shard whose number modulo PASSES is this."""
        self.detail |= dict.fromkeys(("records", "removed"), 0)

    async def step(self) -> bool:
        jobs = await self._urgent() if self._urgent else []
        await self._replica.throttle.each(jobs, self._do, CONCURRENCY)
        return await self._continue_pass() or bool(jobs)

    async def _continue_pass(self) -> bool:
        epoch = self._replica.epoch
        if epoch.previous is not None or not self._enter_pass():
            return False  # while owners change, a new one may not have its rows yet
        if self._rule == len(self._rules):
            self._end()
            return False
        rule = self._rules[self._rule]
        await warm_rows(self.env, self._replica.rows, partial(self._touch, rule, self._shard, self._row))
        await self._replica.throttle.each(self._examine(rule), self._do, CONCURRENCY)
        self.set_progress((self._rule + self._shard / SHARDS) / len(self._rules))
        return True

    def _touch(self, rule: Rule[Any], first: int, row: bytes) -> None:
        """Read the first page of each shard that `_examine` looks at next (COLD-2)."""
        for shard in range(first, min(SHARDS, first + SHARDS_PER_STEP)):
            next(self._own.live(rule.table.space.prefix(shard), row if shard == first else b""), None)

    def _end(self) -> None:
        self._end_pass()
        self._rule = 0
        self._turn = (self._turn + 1) % PASSES

    def _examine(self, rule: Rule[Any]) -> list[Job]:
        """Scan the next records of a rule's table, advance the cursor, and return the removals that may be needed."""
        jobs: list[Job] = []
        space = rule.table.space
        for _ in range(SHARDS_PER_STEP):
            prefix = space.prefix(self._shard)
            if self._own.is_mine(prefix):
                self._row = self._scan_page(rule, prefix, jobs)
                if self._row:
                    return jobs
            self._shard += 1
            if self._shard == SHARDS:
                self._rule, self._shard = self._rule + 1, 0
                return jobs
        return jobs

    def _scan_page(self, rule: Rule[Any], prefix: bytes, jobs: list[Job]) -> bytes:
        """Scan one page of a shard, and add removals to `jobs`. Return the row to resume at; b"" if the shard is done."""
        now_us, seen = self.env.clocks.cautious_us(), 0
        for row, payload in self._own.live(prefix, self._row):
            if seen == ROWS_A_PAGE:
                return row
            seen += 1
            self.detail["records"] += 1
            key = row[PREFIX_BYTES:]
            try:
                record = rule.table.decode(payload)
            except Corrupt as error:  # most likely written by a newer version
                self._failed(error)
                continue
            if rule.over(now_us, record):
                jobs.append(partial(self._remove, rule, key, partial(rule.over, now_us)))
            elif rule.in_order:
                return b""
            elif self._shard % PASSES == self._turn and (owner := rule.owner(key, record)) is not None:
                jobs.append(partial(self._remove_orphan, rule, key, owner))
        return b""

    async def _remove_orphan(self, rule: Rule[Any], key: bytes, owner: tuple[Table[Any], bytes]) -> None:
        """Remove a record if its owner is gone. That is safe, because an owner is written before its records."""
        owners, id = owner
        if await owners.get(id) is None:
            await self._remove(rule, key, lambda current: rule.owner(key, current) == owner)

    async def _remove(self, rule: Rule[Any], key: bytes, over: Callable[[Any], bool]) -> None:
        """Remove a record if `over` holds for its current value in the register (SWEEP-1)."""
        if act := rule.update or rule.remove:
            current = await rule.table.get(key)
            if current is not None and over(current):
                await act(current)
                if rule.update is None:
                    self._count_removal()
        elif await rule.table.change(key, lambda row: None if row is None or over(row) else row) is None:
            self._count_removal()

    def _count_removal(self) -> None:
        self.detail["removed"] += 1
        self.did()
