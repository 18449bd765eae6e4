"""The tables of earlier epochs. They show where a chunk may still be that its present owners have not fetched yet.

A chunk that no present owner holds is looked for at all its former owners, before it counts as absent.
"""

from collections.abc import Callable

from peer.replication import meta
from peer.replication.env import RowStore, Write
from ring.epoch import Epoch
from ring.table import Table

KEPT = 8
_TABLES = b"tables/"


class Earlier:
    """The last KEPT different tables before the present one, newest first. They are durable."""

    def __init__(self, rows: RowStore) -> None:
        """Load the kept tables from the database. Raises Corrupt if one is damaged."""
        found = meta.items(rows, _TABLES, 2 * KEPT)
        self.tables: list[tuple[int, Table]] = [
            (int.from_bytes(key[len(_TABLES) :], "big"), Table.decode(value))
            for key, value in reversed(found)
        ]

    def owners(self, partition: int) -> list[str]:
        """The owners of a partition in the kept tables, each once, the latest first. Some may still be owners, or have
        left the ring."""
        found: dict[str, None] = {}
        for _, table in self.tables:
            found.update(dict.fromkeys(table.owners(partition)))
        return list(found)

    def keeps_all_copies(self, epoch: Epoch) -> bool:
        """Whether the last change of owners only moves copies: it has lost no owner, and asks for no further copy."""
        before = epoch.previous or next((table for _, table in self.tables), None)
        if before is None or before.width < epoch.table.width:
            return False
        return {member.id for member in epoch.members}.issuperset(before.member_ids)

    def replaced(self, old: Epoch | None, new: Epoch) -> tuple[list[Write], Callable[[], None]]:
        """Prepare to keep the tables that the epoch `new` replaces: those of `old`, and `new.previous`. A kept table
        that equals the one of `new` is dropped, as are the oldest beyond KEPT.

        Nothing changes yet. Return the writes for the commit that installs `new`, and a function to call once that
        commit is durable.
        """
        tag = new.generation << 40 | new.number
        before = {old.generation << 40 | old.number: old.table} if old is not None else {}
        if new.previous is not None and new.previous not in before.values():
            before[tag - 1] = new.previous
        tables = dict(self.tables)
        if old is not None and old.previous is not None and old.previous not in tables.values():
            # The first epoch of a new disk is stored, not installed.
            tables[(old.generation << 40 | old.number) - 1] = old.previous
        for at, table in before.items():
            tables = {known: other for known, other in tables.items() if other != table} | {at: table}
        tables = {at: table for at, table in tables.items() if table != new.table}
        wanted = dict(sorted(tables.items(), reverse=True)[:KEPT])
        writes: list[Write] = [
            meta.write(_key(at), table.encode())
            for at, table in wanted.items()
            if (at, table) not in self.tables
        ]
        writes += [meta.remove(_key(at)) for at, _ in self.tables if at not in wanted]

        def kept() -> None:
            """Update `tables` to what the commit has stored."""
            self.tables = list(wanted.items())

        return writes, kept


def _key(tag: int) -> bytes:
    """The key under which the partition table for this epoch tag is stored."""
    return _TABLES + tag.to_bytes(8, "big")
