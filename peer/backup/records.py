"""The rows of backups, in space 20 of the table SYSTEM. The first byte of a key says what it holds, and decides its shard.

| key | record |
| `b`, name | Backup |
| `c` | Pulse |
| `p`, name | Progress |
| `p~`, id of a target | Ledger |
| `r` | Restored |
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgpack
import msgspec

from peer.accounts.sealing import Sealer
from peer.accounts.tables import Change, Table
from peer.backup.takeover import RestoreState
from peer.backup.target.snapshots import Snapshot
from peer.backup.target.store import Credentials
from peer.errors import NotFound
from peer.replication.keys import PREFIX_BYTES
from peer.replication.replica import Replica
from ring.levels import FIRST_LEVEL

SPACE: Final = 20
LEVEL: Final = FIRST_LEVEL
"""No format level is needed: an earlier peer stores these rows, and never looks at them."""
ROWS_MOST: Final = 1000
WAS_COMPLETE, WITNESSES, FAILING, UNRESTORED_ACCOUNTS = "was_complete_us", "witnesses", "failing", "left"
SETTLED: Final = "settled"
"""In `Restored.more`: a run has brought all but what is lost for good."""
ACCOUNTS_DONE: Final = "accounts done"
SNAPSHOT, BEHIND = "snapshot", "behind"
"""In `Restored.more`: see `RestoreState`."""
_SPACE_ID: Final = SPACE.to_bytes(8, "big")
BACKUP, _PROGRESS, RESTORED = b"b", b"p", b"r"
_PULSE: Final = b"c"
_LEDGER: Final = b"p~"


class Backup(NamedTuple):
    """What an operator has set up."""

    name: str
    id: str
    """As in the target's marker."""
    address: str
    machine: str
    """For a folder, the zone whose peers write it; else ""."""
    sealed: bytes
    """Its `Secrets`."""
    local: bool
    """Whether the target may have a loopback or link-local address."""
    recipient: str
    """Empty if the backup is plain."""
    keep_s: int
    buckets: tuple[str, ...]
    """Empty: all."""
    bytes_per_s: int
    """For the cluster as a whole; 0: no limit."""
    created_us: int
    """Differs each time that the name is added, and after a confirmation (BACKUP-6)."""
    generation: int
    """The last generation of the ring that an operator has confirmed (BACKUP-3)."""
    removed: bool = False
    """The row of a removed backup stays for its salt, which the cluster cannot read at an encrypted target."""
    more: dict[str, Any] | None = None


class Secrets(NamedTuple):
    credentials: Credentials | None
    salt: bytes


def sealed_about(backup_id: str) -> bytes:
    return b"backup " + backup_id.encode()


def seal(sealer: Sealer, backup_id: str, secrets: Secrets) -> bytes:
    """The field `sealed` of a backup."""
    keys = secrets.credentials
    fields = None if keys is None else (keys.access_key, keys.secret_key, keys.region, keys.ca)
    return sealer.seal(msgpack.packb((fields, secrets.salt)), sealed_about(backup_id))


def unseal(sealer: Sealer, backup: Backup) -> Secrets:
    return open_secrets(sealer, backup.id, backup.sealed)


def open_secrets(sealer: Sealer, backup_id: str, sealed: bytes) -> Secrets:
    fields, salt = msgpack.unpackb(sealer.open(sealed, sealed_about(backup_id)))
    return Secrets(None if fields is None else Credentials(*fields), salt)


class Progress(NamedTuple):
    """How far a backup is. Its leader writes it; others only ask for a check."""

    term: int = 0
    """Drawn by each new leader. An earlier one then writes no more."""
    scope: str = ""
    """What the claim is about: a digest of the backup's identity, buckets and generation."""
    complete_us: int = 0
    """The claim (BACKUP-1); 0: none."""
    tag: int = 0
    replicas: int = 0
    members: tuple[str, ...] = ()
    """With `tag` and `replicas`: the ring at the time of the claim."""
    cursors: tuple[Any, ...] = ()
    """(member, id of its journal, number of entries): how far the claim has used each journal."""
    compared_us: int = 0
    asked_us: int = 0
    """When a check was last asked for. It is open while this is above `Progress.checked["asked_us"]`."""
    asked_all: bool = False
    checked: dict[str, Any] | None = None
    """The last check that has ended, as `peer.reports.backups.CheckReport`."""
    left_out: tuple[str, ...] = ()
    damaged: tuple[Any, ...] = ()
    """(folder, its damaged files) that a check has found since the last claim. No comparison would find them again."""
    more: dict[str, Any] | None = None

    @property
    def was_complete_us(self) -> int:
        """The claim that was withdrawn because the target was gone; 0 if there is a newer one, or a loss is known."""
        return int((self.more or {}).get(WAS_COMPLETE, 0))

    @property
    def witnesses(self) -> list[str]:
        """Files that the target must have (WITNESS-1)."""
        return list((self.more or {}).get(WITNESSES, ()))

    @property
    def failing(self) -> list[Any]:
        """Cause, message and beginning of a failure that no write has ended yet; or nothing."""
        return list((self.more or {}).get(FAILING, ()))

    @property
    def is_repairing(self) -> bool:
        """Whether the target was found to have lost files since the last claim."""
        return bool((self.more or {}).get("mending"))

    def more_with(self, was_complete_us: int, **others: list[Any] | bool) -> dict[str, Any] | None:
        """`more` with these fields; an empty one is taken out."""
        given = {WAS_COMPLETE: was_complete_us, **others}
        more = {name: value for name, value in (self.more or {}).items() if name not in given}
        return more | {name: value for name, value in given.items() if value} or None

    def is_same_backup(self, scope: str) -> bool:
        """False if it is of an earlier backup with the same name."""
        return self.scope.partition(" ")[0] == scope.partition(" ")[0]


class Ledger(NamedTuple):
    """The latest serials that this cluster has given to a target (LINEAGE-1). It outlasts the backup's removal."""

    serials: tuple[list[int], ...] = ()
    more: dict[str, Any] | None = None


class Restored(NamedTuple):
    """The restore of everything that this cluster has begun."""

    backup_id: str
    at_us: int
    sealed: bytes
    """The target's salt, with which this cluster can take it over."""
    complete: bool = False
    used: bool = False
    """Whether the target was taken over since it last ended."""
    more: dict[str, Any] | None = None

    @property
    def has_accounts(self) -> bool:
        return self.complete or ACCOUNTS_DONE in (self.more or ())

    @property
    def is_filling(self) -> bool:
        """Whether it has brought the accounts, and no run has reached its end."""
        return self.has_accounts and not self.complete and SETTLED not in (self.more or ())

    @property
    def skips_completed(self) -> bool:
        """Whether a further run leaves out the buckets that an earlier one has completed."""
        return not self.complete and not self.state.is_behind

    @property
    def unrestored_accounts(self) -> list[str]:
        """The keys of `.accounts` that it could not bring."""
        return list((self.more or {}).get(UNRESTORED_ACCOUNTS, ()))

    @property
    def state(self) -> RestoreState:
        more = self.more or {}
        snapshot = msgspec.convert(more.get(SNAPSHOT), Snapshot | None)
        return RestoreState(self.at_us, self.complete, self.used, snapshot, bool(more.get(BEHIND)))

    def with_snapshot(self, snapshot: Snapshot | None, *, is_behind: bool) -> Restored:
        if snapshot is None:
            return self
        noted = {SNAPSHOT: msgspec.to_builtins(snapshot), BEHIND: is_behind}
        return self._replace(more=(self.more or {}) | noted)


class RestoreHeartbeat(NamedTuple):
    """What a restore that closes buckets has last said of itself."""

    percent: int = 0
    runs: bool = False
    number: int = 0
    """Makes each pulse a change."""
    more: dict[str, Any] | None = None


def is_heartbeat_row(row: bytes) -> bool:
    """Whether a row of the table SYSTEM holds the `RestoreHeartbeat`."""
    return row.startswith(_SPACE_ID, 3) and row.startswith(_PULSE, PREFIX_BYTES)


def is_backup_row(row: bytes) -> bool:
    """Whether a row of the table SYSTEM holds a `Backup`."""
    return row.startswith(_SPACE_ID, 3) and row.startswith(BACKUP, PREFIX_BYTES)


class BackupTable:
    """Reads and changes the rows. Nothing is cached."""

    def __init__(self, replica: Replica) -> None:
        self._backups = Table(replica, SPACE, Backup, 1, LEVEL)
        self._progress = Table(replica, SPACE, Progress, 1, LEVEL)
        self._ledgers = Table(replica, SPACE, Ledger, 1, LEVEL)
        self._restored = Table(replica, SPACE, Restored, 1, LEVEL)
        self._pulses = Table(replica, SPACE, RestoreHeartbeat, 1, LEVEL)

    @property
    def prefix(self) -> bytes:
        """How the row keys of all `Backup` records begin."""
        space = self._backups.space
        return space.prefix(space.shard_of(BACKUP)) + BACKUP

    async def all(self, *, removed: bool = False) -> list[Backup]:
        """The backups, by name; with `removed` also those."""
        return [one for one in await self._backups.all(BACKUP, ROWS_MOST) if removed or not one.removed]

    async def get(self, name: str) -> Backup | None:
        """The row of this name, even if the backup was removed."""
        return await self._backups.get(BACKUP + name.encode())

    async def find(self, name: str) -> Backup:
        backup = await self.get(name)
        if backup is None or backup.removed:
            raise NotFound(
                f"there is no backup {name[:80]!r}; `atoll backup list` shows all", code="NoSuchBackup"
            )
        return backup

    async def change(self, name: str, change: Change[Backup]) -> Backup | None:
        """As `Table.change`. Call `Backups.wake` afterwards."""
        return await self._backups.change(BACKUP + name.encode(), change)

    async def progress(self, name: str) -> Progress:
        return await self._progress.get(_PROGRESS + name.encode()) or Progress()

    async def change_progress(self, name: str, change: Callable[[Progress], Progress]) -> Progress:
        found = await self._progress.change(_PROGRESS + name.encode(), lambda now: change(now or Progress()))
        return found or Progress()

    async def ledger(self, backup_id: str) -> Ledger:
        return await self._ledgers.get(_LEDGER + backup_id.encode()) or Ledger()

    async def change_ledger(self, backup_id: str, change: Callable[[Ledger], Ledger | None]) -> Ledger:
        key = _LEDGER + backup_id.encode()
        return await self._ledgers.change(key, lambda now: change(now or Ledger())) or Ledger()

    @property
    def heartbeat_row(self) -> bytes:
        return self._pulses.space.row_key(_PULSE)

    async def heartbeat(self) -> RestoreHeartbeat | None:
        return await self._pulses.get(_PULSE)

    async def set_heartbeat(self, percent: int, runs: bool) -> None:
        await self._pulses.change(
            _PULSE, lambda now: RestoreHeartbeat(percent, runs, now.number + 1 if now else 0)
        )

    async def restored(self) -> Restored | None:
        return await self._restored.get(RESTORED)

    async def restore_state(self, backup_id: str) -> RestoreState | None:
        restored = await self.restored()
        return restored.state if restored and restored.backup_id == backup_id else None

    async def change_restored(self, change: Change[Restored]) -> Restored | None:
        return await self._restored.change(RESTORED, change)
