"""The rows in which the cluster stores its backups, and `BackupTable`, which reads and changes them.

The rows are in the table SYSTEM, which has a numbered key space for each subsystem. A record is serialized as a tuple, so
its fields cannot change. Newer fields are entries of its dictionary `more`.

| key | record | holds |
| `b`, name | Backup | a backup's settings |
| `p`, name | Progress | its claim, and the result of its last check |
| `p~`, id of a target | Ledger | proof of how far this cluster has written the target |
| `r` | Restored | the state of a full restore into this cluster |
| `c` | RestoreHeartbeat | the last sign of life from a restore command |
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgpack
import msgspec

from atoll.errors import NotFound
from peer.identity.accounts.sealing import Sealer
from peer.identity.accounts.tables import Change, Table
from peer.replication.keys import PREFIX_BYTES
from peer.replication.replica import Replica
from peer.services.backup.takeover import RestoreState
from peer.services.backup.target.marks import SALT_BYTES
from peer.services.backup.target.names import TRIPWIRES
from peer.services.backup.target.snapshots import Snapshot
from peer.services.backup.target.store import Credentials

SPACE: Final = 20
MAX_ROWS: Final = 1000
_SPACE_ID: Final = SPACE.to_bytes(8, "big")
_SPACE_OFFSET: Final = 3
"""A full row key has the id of the space at this offset, and the key that the module's docstring lists at PREFIX_BYTES."""
_SHARD_BYTES: Final = 1
"""Only the first byte of a key decides its shard, so all records of one kind are stored together."""

# Prefixes of keys.
BACKUP, _PROGRESS, RESTORED = b"b", b"p", b"r"
_HEARTBEAT: Final = b"c"
_LEDGER: Final = b"p~"
SALT_ROW_PREFIX: Final = "~"
"""Followed by a target's id, it is the name of the extra `Backup` row that keeps its salt."""

FOLDER_BYTES: Final = "folder_bytes"
"""A key in `Backup.more`."""

# Keys in `Progress.more`, which its properties explain.
LISTING_KEY: Final = "listing"
IDENTITY: Final = "identity"
WAS_COMPLETE, WITNESSES, FAILING, REPAIRING = "was_complete_us", "witnesses", "failing", "mending"

# Keys in `Restored.more`.
UNRESTORED_ACCOUNTS: Final = "left"
SETTLED: Final = "settled"
"""A run of the restore command has restored everything except what is permanently lost."""
ACCOUNTS_DONE: Final = "accounts done"
SNAPSHOT: Final = "snapshot"
"""Digests of the target's file names, which show later whether the target has changed since the restore."""
BEHIND: Final = "behind"
"""True from when a run stores a newer snapshot until it finishes. In between, the cluster may lack the newer files."""


class Backup(NamedTuple):
    name: str
    id: str
    """The id that is also in the target's marker file."""
    address: str
    machine: str
    """For a folder, the machine whose peers write it; "" for an S3 store."""
    sealed: bytes
    """The backup's `Secrets`, encrypted."""
    local: bool
    """Whether the target may have a loopback or link-local address."""
    recipient: str
    """The age public key that files are encrypted to; empty for a plain backup."""
    keep_s: int
    """How long replaced and deleted data stays at the target."""
    buckets: tuple[str, ...]
    """Empty for all buckets."""
    bytes_per_s: int
    """The rate limit of the whole cluster; 0 for none."""
    created_us: int
    """When the backup was added. A `Progress` row is valid only for this value. So the value is reset, to discard the
    progress, when an operator lets a cluster that was started from old disks resume the backup (BACKUP-6)."""
    generation: int
    """The cluster's generation when the backup was created or last confirmed (BACKUP-3)."""
    removed: bool = False
    """The row stays in case the backup is added again: the cluster cannot read the salt from an encrypted target."""
    more: dict[str, Any] | None = None

    @property
    def folder_bytes(self) -> int:
        """As in the target's marker: 0 unless the names of objects are hidden."""
        return int((self.more or {}).get(FOLDER_BYTES, 0))


class Secrets(NamedTuple):
    credentials: Credentials | None
    salt: bytes


def sealed_about(backup_id: str) -> bytes:
    """Return the associated data (AEAD) for encrypting a backup's secrets, so that they are valid for no other backup."""
    return b"backup " + backup_id.encode()


def seal(sealer: Sealer, backup_id: str, secrets: Secrets) -> bytes:
    keys = secrets.credentials
    fields = None if keys is None else (keys.access_key, keys.secret_key, keys.region, keys.ca)
    return sealer.seal(msgpack.packb((fields, secrets.salt)), sealed_about(backup_id))


def unseal(sealer: Sealer, backup: Backup) -> Secrets:
    return unseal_bytes(sealer, backup.id, backup.sealed)


def unseal_bytes(sealer: Sealer, backup_id: str, sealed: bytes) -> Secrets:
    fields, salt = msgpack.unpackb(sealer.open(sealed, sealed_about(backup_id)))
    return Secrets(None if fields is None else Credentials(*fields), salt)


class Progress(NamedTuple):
    """Written by the backup's leader. Other peers only add requests for a check."""

    term: int = 0
    """Each new leader draws a new term, which stops the previous leader from writing."""
    scope: str = ""
    """The settings that the claim is valid for, separated by spaces: `created_us`, `generation`, a digest of `buckets`."""
    complete_us: int = 0
    """The claim (BACKUP-1); 0 if there is none."""
    tag: int = 0
    replicas: int = 0
    members: tuple[str, ...] = ()
    """The cluster's layout at the time of the claim: its version number (`tag`), replication factor and members."""
    cursors: tuple[Any, ...] = ()
    """(member, id of its journal, number of entries): how far each peer's journal of writes had been read for the claim."""
    compared_us: int = 0
    """When the cluster was last compared with the target."""
    asked_us: int = 0
    """When a check was last requested. The request is pending while this is above `checked["asked_us"]`."""
    asked_all: bool = False
    """Whether that check must read back all files, and not only a sample."""
    checked: dict[str, Any] | None = None
    """The last finished check, as a `peer.base.reports.backups.CheckReport`."""
    left_out: tuple[str, ...] = ()
    """Phrases for the operator that name what the backup does not copy."""
    damaged: tuple[Any, ...] = ()
    """(folder at the target, its damaged files), as found by checks since the last claim. In a listing they look intact.
    Use `real_damage`."""
    more: dict[str, Any] | None = None

    @property
    def was_complete_us(self) -> int:
        """If the claim was withdrawn only because the target has disappeared, as by unmounting: that claim. Else 0."""
        return int((self.more or {}).get(WAS_COMPLETE, 0))

    @property
    def witnesses(self) -> list[str]:
        """A sample of recently written files. If the target lacks one, it has lost data (WITNESS-1)."""
        return list((self.more or {}).get(WITNESSES, ()))

    @property
    def identity(self) -> str:
        """The identity of the target for which the claim was made (EXCHANGE-1). Versions before 0.32.0 store none."""
        return str((self.more or {}).get(IDENTITY, ""))

    @property
    def unverified(self) -> tuple[int, ...]:
        """(start, end) of the span from which an exchanged target may lack files unnoticed (EXCHANGE-1); else empty."""
        return tuple((self.more or {}).get("unverified", ()))

    @property
    def real_damage(self) -> tuple[Any, ...]:
        """`damaged` without the made-up record that the claims of 0.30.1 to 0.35 list."""
        return tuple([folder, names] for folder, names in self.damaged if not folder.startswith(TRIPWIRES))

    @property
    def former_targets(self) -> list[Any]:
        """[identity, when it was found exchanged, its `unverified`] of each, oldest first."""
        return list((self.more or {}).get("former_targets", ()))

    @property
    def interruptions(self) -> list[Any]:
        """[start, end] of the interruptions that the target had recorded at the last claim."""
        return list((self.more or {}).get("interruptions", ()))

    @property
    def listing(self) -> list[int]:
        """[seconds, folders, keys] of the last comparison's listing of all areas."""
        return list((self.more or {}).get(LISTING_KEY, (0, 0, 0)))

    @property
    def failing(self) -> list[Any]:
        """[cause, message, start time] of a failure that no successful write has followed yet; else empty."""
        return list((self.more or {}).get(FAILING, ()))

    @property
    def is_repairing(self) -> bool:
        """Whether the target was found to have lost files since the last claim."""
        return bool((self.more or {}).get(REPAIRING))

    def more_with(self, was_complete_us: int, **others: list[Any] | bool | str) -> dict[str, Any] | None:
        """Return `more` with these entries replaced. An empty value removes its entry, and an empty result is None."""
        updates = {WAS_COMPLETE: was_complete_us, **others}
        more = {name: value for name, value in (self.more or {}).items() if name not in updates}
        more |= {name: value for name, value in updates.items() if value}
        return more or None

    def is_same_backup(self, scope: str) -> bool:
        """False if this row is left over from an earlier backup with the same name, but another `created_us`."""
        return self.scope.partition(" ")[0] == scope.partition(" ")[0]


class Ledger(NamedTuple):
    """The last serials that this cluster has written to a target (LINEAGE-2). The row stays when the backup is removed."""

    serials: tuple[list[int], ...] = ()
    """Each is [number, time of the claim, nonce]."""
    more: dict[str, Any] | None = None


class Restored(NamedTuple):
    """The full restore that this cluster has begun. It may take several runs of the restore command."""

    backup_id: str
    at_us: int
    """The point in time that is restored; 0 for the newest state."""
    sealed: bytes
    """The target's salt, encrypted. This cluster needs it to take the target over."""
    complete: bool = False
    """Whether any run of the restore has finished."""
    used: bool = False
    """Whether the one takeover that a finished restore permits has been used."""
    more: dict[str, Any] | None = None

    @property
    def has_accounts(self) -> bool:
        return self.complete or ACCOUNTS_DONE in (self.more or ())

    @property
    def is_filling(self) -> bool:
        """Whether the accounts are restored, but no run has got through all objects."""
        return self.has_accounts and not self.complete and SETTLED not in (self.more or ())

    @property
    def skips_completed(self) -> bool:
        """Whether a further run skips completed buckets: it does if it merely resumes, with an unchanged target."""
        return not self.complete and not self.state.is_behind

    @property
    def unrestored_accounts(self) -> list[str]:
        """The users, access keys and the like that could not be restored, by their keys in the backup."""
        return list((self.more or {}).get(UNRESTORED_ACCOUNTS, ()))

    @property
    def state(self) -> RestoreState:
        more = self.more or {}
        snapshot = msgspec.convert(more.get(SNAPSHOT), Snapshot | None)
        return RestoreState(self.at_us, self.complete, self.used, snapshot, bool(more.get(BEHIND)))

    def with_snapshot(self, snapshot: Snapshot | None, *, is_behind: bool) -> Restored:
        if snapshot is None:
            return self
        updates = {SNAPSHOT: msgspec.to_builtins(snapshot), BEHIND: is_behind}
        return self._replace(more=(self.more or {}) | updates)


class RestoreHeartbeat(NamedTuple):
    """Written every few seconds while a restore keeps clients out of unfinished buckets, so that status can report on it."""

    percent: int = 0
    runs: bool = False
    """False once the command has stopped."""
    number: int = 0
    """A counter, so that every heartbeat changes the row."""
    more: dict[str, Any] | None = None


def is_heartbeat_row(system_row: bytes) -> bool:
    return system_row.startswith(_SPACE_ID, _SPACE_OFFSET) and system_row.startswith(_HEARTBEAT, PREFIX_BYTES)


def is_backup_row(system_row: bytes) -> bool:
    return system_row.startswith(_SPACE_ID, _SPACE_OFFSET) and system_row.startswith(BACKUP, PREFIX_BYTES)


class BackupTable:
    """Nothing is cached. A `change` function gets the current record and returns the new one; it may run several times."""

    def __init__(self, replica: Replica) -> None:
        self._backups = Table(replica, SPACE, Backup, _SHARD_BYTES)
        self._progress = Table(replica, SPACE, Progress, _SHARD_BYTES)
        self._ledgers = Table(replica, SPACE, Ledger, _SHARD_BYTES)
        self._restored = Table(replica, SPACE, Restored, _SHARD_BYTES)
        self._heartbeats = Table(replica, SPACE, RestoreHeartbeat, _SHARD_BYTES)

    @property
    def prefix(self) -> bytes:
        """The common prefix of the row keys of all `Backup` records."""
        space = self._backups.space
        return space.prefix(space.shard_of(BACKUP)) + BACKUP

    async def all(self, *, removed: bool = False) -> list[Backup]:
        """Return the backups in the order of their names. `removed` includes the removed ones."""
        return [
            backup for backup in await self._backups.all(BACKUP, MAX_ROWS) if removed or not backup.removed
        ]

    async def get(self, name: str) -> Backup | None:
        """Unlike `find`, this also returns a removed backup."""
        return await self._backups.get(BACKUP + name.encode())

    async def find(self, name: str) -> Backup:
        backup = await self.get(name)
        if backup is None or backup.removed:
            raise NotFound(
                f"there is no backup {name[:80]!r}; `atoll backup list` shows all", code="NoSuchBackup"
            )
        return backup

    async def change(self, name: str, change: Change[Backup]) -> Backup | None:
        """Call `Backups.wake` afterwards, so that the peers apply the change at once."""
        return await self._backups.change(BACKUP + name.encode(), change)

    async def salts(self, sealer: Sealer, backup_id: str) -> list[bytes]:
        """Return a target's salts: from the extra row of a backup that has written it, and from a restore from it."""
        salt_row, restored = await self.get(SALT_ROW_PREFIX + backup_id), await self.restored()
        sealed = [salt_row.sealed] if salt_row else []
        if restored is not None and restored.backup_id == backup_id and restored.sealed:
            sealed.append(restored.sealed)
        return [
            salt for data in sealed if len(salt := unseal_bytes(sealer, backup_id, data).salt) == SALT_BYTES
        ]

    async def progress(self, name: str) -> Progress:
        return await self._progress.get(_PROGRESS + name.encode()) or Progress()

    async def change_progress(self, name: str, change: Callable[[Progress], Progress]) -> Progress:
        stored = await self._progress.change(_PROGRESS + name.encode(), lambda old: change(old or Progress()))
        return stored or Progress()

    async def ledger(self, backup_id: str) -> Ledger:
        return await self._ledgers.get(_LEDGER + backup_id.encode()) or Ledger()

    async def change_ledger(self, backup_id: str, change: Callable[[Ledger], Ledger | None]) -> Ledger:
        key = _LEDGER + backup_id.encode()
        return await self._ledgers.change(key, lambda old: change(old or Ledger())) or Ledger()

    @property
    def heartbeat_row(self) -> bytes:
        return self._heartbeats.space.row_key(_HEARTBEAT)

    async def heartbeat(self) -> RestoreHeartbeat | None:
        return await self._heartbeats.get(_HEARTBEAT)

    async def set_heartbeat(self, percent: int, runs: bool) -> None:
        await self._heartbeats.change(
            _HEARTBEAT, lambda old: RestoreHeartbeat(percent, runs, old.number + 1 if old else 0)
        )

    async def restored(self) -> Restored | None:
        return await self._restored.get(RESTORED)

    async def restore_state(self, backup_id: str) -> RestoreState | None:
        restored = await self.restored()
        return restored.state if restored and restored.backup_id == backup_id else None

    async def change_restored(self, change: Change[Restored]) -> Restored | None:
        return await self._restored.change(RESTORED, change)
