"""The audit log: who changed what in accounts, buckets and the cluster, from where, and with which result.

AUDIT-1  A change is answered after its row was written. If the row cannot be written, the peer's own log gets it, and the
    change is answered as usual: it was made, so an error would be wrong.
AUDIT-2  Failures cannot fill the log. For each network, a peer writes at most MAX_FAILURES an hour. The last of them has
    MORE as its result.
AUDIT-3  The log names no file of another tenant. A row of a kind `share.*` is about BUCKET/PATH or an id, and has no path in
    its detail. Only who made the row reads or finds its path; the operators' tenant also those of the root key.
AUDIT-4  Each creation and deletion of a bucket, and each change of a setting, has a row. The code that makes the change
    notes it (`peer.objects.callers.begin_change`), so no interface can leave it out. A row sums up the new value. Of the
    setting's text it has only sites, never a title, tag, condition, or the name of a file or folder.
"""

import logging
from collections import OrderedDict
from typing import Final

from atoll.errors import AtollError
from peer.base.caches import remember
from peer.identity.accounts.names import folded
from peer.identity.accounts.principal import ROOT
from peer.identity.accounts.records import ACTING_KEY, DETAIL, Audited
from peer.identity.accounts.tables import Page, Tables
from peer.objects.callers import OPERATORS, Caller
from peer.replication.env import Env

RETENTION_S: Final = 400 * 86_400
MEMBER_BYTES: Final = 8
OK: Final = "ok"
MORE: Final = "more failures are left out for an hour"
MAX_FAILURES: Final = 1000
HOUR_S: Final = 3600.0
MAX_NETWORKS: Final = 10_000
"""Networks whose failures are counted at a time."""
MAX_CHARACTERS: Final = 300
MAX_SCANNED: Final = 10_000
ROWS_PER_READ: Final = 500
log = logging.getLogger("peer.accounts.audit")


class Audit:
    def __init__(self, env: Env, tables: Tables, me: str) -> None:
        """`me`: this peer's member id, which keeps apart the rows that peers write in the same microsecond."""
        self._env = env
        self._table = tables.audit
        self._me = me.encode()[:MEMBER_BYTES].ljust(MEMBER_BYTES, b"\0")
        self._number = 0
        self._failures: OrderedDict[str, tuple[int, float]] = OrderedDict()
        """By network: how many failures were written, and when the count ends."""

    async def note(
        self, kind: str, who: str, about: str = "", *, user: bytes = b"", network: str = "", result: str = OK,
        access_key: str = "", detail: str = "",
    ) -> None:  # fmt: skip
        """Write a row (AUDIT-1, AUDIT-2). `kind`: such as `user.create`; `who`, `user` and `access_key`: the actor;
        `about`: the target; `detail`: how it changed; `result`: OK or an error code."""
        if result != OK:
            failures = self._count(network)
            if failures > MAX_FAILURES:
                return
            result = MORE if failures == MAX_FAILURES else result
        self._number = (self._number + 1) % (1 << 16)
        time_us = self._env.wall_us()
        if len(detail) > MAX_CHARACTERS:
            detail = f"{detail[: MAX_CHARACTERS - 1]}…"
        more = {ACTING_KEY: access_key, DETAIL: detail}
        row = Audited(
            time_us, kind[:MAX_CHARACTERS], who[:MAX_CHARACTERS], user, about[:MAX_CHARACTERS],
            network[:MAX_CHARACTERS], result[:MAX_CHARACTERS], {name: text for name, text in more.items() if text} or None,
        )  # fmt: skip
        key = time_us.to_bytes(8, "big") + self._me + self._number.to_bytes(2, "big")
        try:
            await self._table.change(key, lambda _: row)
        except AtollError as error:
            log.warning("audit row not stored (%s): %r", error, row)

    def _count(self, network: str) -> int:
        """Count a failure, and return the network's total in the hour that began with its first failure."""
        now_s = self._env.now()
        count, until_s = self._failures.pop(network, (0, 0.0))
        if now_s >= until_s:
            count, until_s = 0, now_s + HOUR_S
        remember(self._failures, network, (count + 1, until_s), MAX_NETWORKS)
        return count + 1

    async def search(
        self, since_us: int, until_us: int, who: str = "", kind: str = "", *, start: bytes = b"", limit: int = 1000,
        reader: Caller = ROOT.caller,
    ) -> Page[Audited]:  # fmt: skip
        """Return rows in [since_us, until_us), oldest first. `who` matches the actor or the target, and `kind` is a
        prefix. `start`: the previous page's `next`. `reader`: see AUDIT-3."""
        hits: list[Audited] = []
        begin: bytes | None = max(start, since_us.to_bytes(8, "big"))
        for _ in range(MAX_SCANNED // ROWS_PER_READ):
            assert begin is not None
            page = await self._table.page(b"", begin, min(limit - len(hits), ROWS_PER_READ))
            rows = [_redacted(reader, row) for row in page.records if row.time_us < until_us]
            hits += [row for row in rows if row.kind.startswith(kind) and (not who or is_about(row, who))]
            begin = page.next if len(rows) == len(page.records) else None
            if begin is None or len(hits) >= limit:
                break
        return Page(hits, begin)


def _redacted(reader: Caller, row: Audited) -> Audited:
    """The row, without a path that the reader may not know (AUDIT-3)."""
    own = row.user == reader.user if row.user else (row.who, reader.tenant) == (ROOT.name, OPERATORS)
    return (
        row if own or not row.kind.startswith("share.") else row._replace(about=row.about.partition("/")[0])
    )


def is_about(row: Audited, who: str) -> bool:
    """Whether `who` is the name of the row's actor or of its target. Case is ignored."""
    return folded(who) in (folded(row.who), folded(row.about))
