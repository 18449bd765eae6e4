"""The rows with sealed secrets, and how they are sealed again with the key in use.

A new kind of record with a sealed field needs a line in SEALED.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

from atoll.errors import Corrupt
from peer.identity.accounts.records import updated, value_of
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.signin.proofs import MARKING
from peer.identity.accounts.tables import Table, in_batches
from peer.replication.replica import Replica
from peer.services.backup import records as backups
from peer.services.backup.catalog.accounts import KEYS, LINKS, PROOFS, PROVIDERS, TARGETS, Kind

ROWS_A_PAGE: Final = 500
RESEALED, UNREADABLE = "resealed", "unreadable"


class Sealed(NamedTuple):
    """The records of a kind whose keys begin with `prefix`. `about(key, record)`: what their `fields` are sealed for."""

    kind: Kind
    about: Callable[[bytes, Any], bytes]
    fields: tuple[str, ...] = ("sealed",)
    prefix: bytes = b""


def _of_backups(record: type[Any], prefix: bytes, id_field: str) -> Sealed:
    kind = Kind(b"", backups.SPACE, record, len(prefix))
    return Sealed(kind, lambda _, one: backups.sealed_about(getattr(one, id_field)), prefix=prefix)


SEALED: Final = (
    Sealed(KEYS, lambda key, _: key),
    Sealed(LINKS, lambda key, _: key),
    Sealed(PROOFS, lambda key, _: key, ("sealed", MARKING)),
    Sealed(TARGETS, lambda key, _: TARGETS.sealed_about(key)),
    Sealed(PROVIDERS, lambda key, _: PROVIDERS.sealed_about(key)),
    _of_backups(backups.Backup, backups.BACKUP, "id"),
    _of_backups(backups.Restored, backups.RESTORED, "backup_id"),
)


async def reseal_page(
    replica: Replica, sealer: Sealer, start: bytes, counts: Counter[str], *, dry: bool = False
) -> bytes | None:
    """Seal the secrets of a page of rows with the key in use, and add to `counts`. `start` is an index into SEALED and a
    key; b"\\0" for the first page. Return the start of the next page, None after the last. With `dry` it only
    counts."""
    index, sealed = start[0], SEALED[start[0]]
    table = sealed.kind.table(replica)
    entries, following = await table.entries(sealed.prefix, start[1:], ROWS_A_PAGE)
    counts.update(filter(None, await in_batches(partial(_reseal, table, sealer, sealed, dry), entries)))
    if following is not None:
        return bytes([index]) + following
    return bytes([index + 1]) if index + 1 < len(SEALED) else None


async def _reseal(
    table: Table[Any], sealer: Sealer, sealed: Sealed, dry: bool, entry: tuple[bytes, Any]
) -> str:
    key, listed = entry

    def resealed(record: Any) -> Any:
        old = {name: value for name in sealed.fields if (value := value_of(record, name))}
        new = {name: sealer.resealed(value, sealed.about(key, record)) for name, value in old.items()}
        return record if new == old else updated(record, new)

    def change(now: Any) -> Any:
        try:
            return now and resealed(now)
        except Corrupt as error:
            return error

    try:
        if resealed(listed) is listed:
            return ""
    except Corrupt:
        return UNREADABLE
    if not dry:
        await table.change(key, change)
    return RESEALED
