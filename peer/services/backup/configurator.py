"""Adds, changes and removes backups, for `atoll backup add` and the like.

A request is applied to a draft of the `Backup` row. If the change concerns the target, the draft is committed only if the
target passes a write test and this cluster may write there. A folder can be tested only on its own machine, so such a
request is forwarded to a peer there.

The operator must `confirm` in three cases:

- A takeover.
- The cluster's generation has risen. Until the confirmation the backup records no deletions (BACKUP-3).
- The target is newer than this cluster. Until the confirmation the backup writes nothing (BACKUP-6).

In the last two cases the backup is held.

The digests in a target's file names are keyed with a **salt**. If it is lost, all metadata files at the target must be
written again. So the salt is stored before the marks are written, in an extra row that looks like a removed backup. Then
neither `remove` nor a crash leaves a target whose salt the cluster lacks. If the names of objects are hidden, the salt is
also their key, and is never replaced (HIDDEN-2).
"""

import asyncio
import re
import secrets
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final, Protocol

import msgspec
from msgspec import Struct

from atoll.errors import (
    AtollError,
    Conflict,
    Invalid,
    NotFound,
    Unavailable,
    UnknownOutcome,
    invalid_argument,
)
from peer.base.shapes import about
from peer.base.words import listed
from peer.identity.accounts.sealing import Sealer
from peer.objects.callers import as_system
from peer.objects.store import Objects
from peer.replication import messages
from peer.replication.env import Reply, answer_later
from peer.replication.messages import BackupSetOk
from peer.replication.quorum import ask
from peer.replication.replica import Replica
from peer.services.backup import target_checks
from peer.services.backup.catalog.buckets import closed_buckets
from peer.services.backup.catalog.common import without
from peer.services.backup.guarded_stores import guarded_store, require_allowed_address
from peer.services.backup.instance import cipher_of
from peer.services.backup.lineage import CONFIRMED, BackupIsNewer, Lineage
from peer.services.backup.records import FOLDER_BYTES, SALT_ROW_PREFIX, Backup, Secrets, seal, unseal
from peer.services.backup.service import Backups
from peer.services.backup.takeover import TargetChange, change_between, is_foreign, is_restored
from peer.services.backup.takeover_text import OLDER_ACCESS_WARNING, other_writer_error, require_takeover
from peer.services.backup.target.ciphers import PLAIN, for_recipient
from peer.services.backup.target.creation import (
    create_backup,
    longest_folder,
    require_empty,
    require_not_nested,
    take_over,
)
from peer.services.backup.target.marks import SALT_BYTES, Marks
from peer.services.backup.target.snapshots import Snapshot, read_serial, take_snapshot
from peer.services.backup.target.store import Address, Credentials, Store, TargetError
from ring.epoch import Epoch

NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
MAX_BACKUPS: Final = 8
MAX_BUCKETS: Final = 1000
MAX_REMOVED_ROWS: Final = 200
DEFAULT_KEEP_S: Final = 30 * 86_400
KEEP_FROM: Final = "keep_from_us"
"""Key in `Backup.more`: when `keep_s` begins to apply. A shortened retention applies only after the old one has passed."""
TARGET_VERSIONS: Final = "target_versions"
"""Key in `Backup.more`: whether the target kept versions of its files when it was last tested."""
WARNING: Final = "warning"
"""Key in `Backup.more`: a warning for the operator about the last change, if that was a risky confirmation."""
DEADLINE_S: Final = 90.0
LISTING_DEADLINE_S: Final = 45.0
"""The part of DEADLINE_S that a takeover may spend on listing the target."""
MIN_BYTES_PER_S: Final = 1000
_MACHINE_AND_FOLDER: Final = re.compile(r"([^/]+):(/(?!/).*)")


# The docstrings of the next two classes appear in the OpenAPI document. Both are parts of the API request, and a field that
# the request omits keeps its stored value.
class TargetKeys(Struct):  # the credentials of an S3 store, which the API never returns
    """The credentials of a backup's target. No answer contains them. Fields that are left out stay as they are."""

    access_key: Annotated[str, msgspec.Meta(min_length=1, max_length=1024)] | None = None
    secret_key: Annotated[str, msgspec.Meta(min_length=1, max_length=1024)] | None = None
    region: Annotated[str, msgspec.Meta(max_length=100)] | None = None
    ca: Annotated[str, msgspec.Meta(max_length=32_768)] | None = None
    """Certificate authorities in PEM format, which are trusted in place of the system's."""


class BackupToSet(Struct):
    """The settings of a backup. For an existing backup, fields that are left out stay as they are."""

    to: str | None = None
    """The target: https://HOST/BUCKET[/PREFIX], MACHINE:/FOLDER, or /FOLDER on the machine of the answering peer. The
    target cannot be changed later."""
    credentials: TargetKeys | None = None
    encrypt_to: Annotated[str, msgspec.Meta(max_length=4096)] | None = None
    """A public key of age, which cannot be changed later. A new backup needs this field or `plain`."""
    plain: bool = False
    buckets: Annotated[list[str], msgspec.Meta(max_length=MAX_BUCKETS)] | None = None
    """The buckets to back up; empty for all."""
    keep_s: Annotated[int, msgspec.Meta(ge=1, le=100 * 365 * 86_400)] | None = None
    """For how many seconds replaced and deleted data stays at the target. The default is 30 days, or a longer time that
    already applies there."""
    bytes_per_s: (
        Annotated[
            int,
            msgspec.Meta(ge=0, le=2**53),
            about("The bandwidth limit, in bytes a second; 0 for no limit."),
        ]
        | None
    ) = None
    local: bool | None = None
    """Whether the target may have an address of the peers' own machines, or a link-local one."""
    confirm: bool = False
    """Resume a backup that is held, or take over the target that this cluster was restored from."""


class Members(Protocol):
    """Implemented by `peer.health.status.cluster.ClusterView`."""

    def is_living(self, member: str) -> bool: ...


class BackupConfigurator:
    def __init__(
        self,
        replica: Replica,
        backups: Backups,
        objects: Objects,
        sealer: Sealer,
        members: Members,
        spool: Path | None = None,
    ) -> None:
        self._spool = spool
        self._replica = replica
        self._backups = backups
        self._table = backups.table
        self._objects = objects
        self._sealer = sealer
        self._members = members
        replica.serve(messages.BackupSet, self._on_forwarded, votes=False)

    async def apply(self, name: str, request: BackupToSet) -> Backup:
        if NAME.fullmatch(name) is None:
            raise invalid_argument(
                f"{name[:80]!r} is not a name for a backup; use up to 63 lower-case letters, digits and dashes"
            )
        row = await self._table.get(name)
        old = None if row is None or row.removed else row
        draft = self._make_draft(name, old, request)
        await self._require_buckets_exist(set(draft.buckets) - set(old.buckets if old else ()))
        if old is None:
            await self._require_can_add(draft)
        elif old.buckets:  # it covers only these buckets, not all, so the request may add some
            await self._require_fully_restored(draft, exempt=old.buckets)
        if old is not None and not _concerns_target(request):
            await self._commit(row, draft._replace(more=without(draft.more, WARNING) or None))
        elif draft.machine in ("", self._own_machine()):  # an S3 store, or a folder on this machine
            backup = await self._prepare_target(draft, old, request)
            await self._commit(row, backup)
            await self._mark_restore_used(backup.id)
        else:
            await self._forward_to_machine(draft, request)
        return await self._table.find(name)

    async def remove(self, name: str) -> None:
        """Stop a backup, and forget the credentials of its target."""
        backup = await self._table.find(name)
        await self._commit(backup, self._as_removed(backup, unseal(self._sealer, backup).salt))

    # --- validating the request

    def _make_draft(self, name: str, old: Backup | None, request: BackupToSet) -> Backup:
        """Apply the request to the row. A new backup gets its id, secrets, generation and default `keep_s` later."""
        if request.encrypt_to is not None and request.plain:
            raise invalid_argument("a backup is encrypted or plain; give --encrypt-to or --plain, not both")
        if request.bytes_per_s and request.bytes_per_s < MIN_BYTES_PER_S:
            raise invalid_argument(
                f"a limit of {request.bytes_per_s} bytes a second is too low; give a unit, as in 10MB"
            )
        if old is None:
            draft = self._new_backup(name, request)
        else:
            self._require_same_target_and_cipher(old, request)
            draft = old
        if draft.machine and request.credentials is not None:
            raise invalid_argument(
                "a folder needs no keys and no certificates; leave out --to-credentials-file and --to-ca-file"
            )
        return draft._replace(
            buckets=draft.buckets if request.buckets is None else tuple(sorted(set(request.buckets))),
            keep_s=request.keep_s or draft.keep_s,
            bytes_per_s=draft.bytes_per_s if request.bytes_per_s is None else request.bytes_per_s,
            local=draft.local if request.local is None else request.local,
        )

    def _new_backup(self, name: str, request: BackupToSet) -> Backup:
        if request.to is None:
            raise NotFound(
                f"there is no backup {name!r} to change; a new one needs --to", code="NoSuchBackup"
            )
        address, machine = _parse_destination(request.to)
        if request.encrypt_to is None and not request.plain:
            raise invalid_argument(
                "give --encrypt-to with a public key (`age-keygen -o FILE` makes one), or --plain for a backup that is not"
                " encrypted and leaves out encrypted buckets and the secrets of accounts"
            )
        if request.encrypt_to is not None:
            for_recipient(request.encrypt_to)  # raises if the key is malformed
        return Backup(
            name=name,
            id="",
            address=str(address),
            machine=(machine or self._own_machine()) if address.folder else "",
            sealed=b"",
            local=False,
            recipient=(request.encrypt_to or "").strip(),
            keep_s=0,
            buckets=(),
            bytes_per_s=0,
            created_us=self._replica.env.wall_us(),
            generation=0,
        )

    @staticmethod
    def _require_same_target_and_cipher(old: Backup, request: BackupToSet) -> None:
        address, machine = _parse_destination(request.to or old.address)
        cipher = None
        if request.plain:
            cipher = PLAIN
        elif request.encrypt_to is not None:
            cipher = for_recipient(request.encrypt_to)
        if str(address) != old.address:
            reason = f"goes to {old.address}, and that never changes; add another backup"
        elif machine not in ("", old.machine):
            reason = f"is written by {old.machine}; if its disk has moved, remove the backup and add it again"
        elif cipher is not None and cipher.fingerprint != cipher_of(old).fingerprint:
            encryption = f"encrypted to {old.recipient}" if old.recipient else "plain"
            reason = f"is {encryption}, and that never changes; add another backup at another place"
        else:
            return
        raise _conflict(f"the backup {old.name} {reason}", "CannotChange")

    async def _require_buckets_exist(self, buckets: set[str]) -> None:
        with as_system():
            for name in sorted(buckets):
                await self._objects.buckets.find(name)

    async def _require_fully_restored(self, draft: Backup, exempt: tuple[str, ...] = ()) -> None:
        """Refuse to back up a half-restored bucket to a target that may hold the rest of it."""
        half_restored = await closed_buckets(self._replica)
        for name in half_restored:
            if name not in exempt and (not draft.buckets or name in draft.buckets):
                raise _conflict(
                    f"bucket {name!r} is not completely restored, and the backup would count the rest as deleted;"
                    " finish `atoll backup restore` first",
                    "InvalidBucketState",
                )

    async def _require_can_add(self, draft: Backup) -> None:
        others = await self._table.all()
        if len(others) >= MAX_BACKUPS:
            raise _conflict(
                f"a cluster has at most {MAX_BACKUPS} backups; remove one first", "TooManyBackups"
            )
        for other in others:
            if (other.address, other.machine) == (draft.address, draft.machine):
                raise _target_in_use(other)

    # --- preparing the target

    async def _prepare_target(self, draft: Backup, old: Backup | None, request: BackupToSet) -> Backup:
        """Test the target, make this cluster its writer if that is allowed, and return the completed row."""
        address = Address.parse(draft.address)
        credentials = (
            None if address.folder else self._merge_credentials(old, request.credentials or TargetKeys())
        )

        def open_store(location: Address) -> Store:
            return guarded_store(location, credentials, draft.local, clock_us=self._replica.env.wall_us)

        try:
            async with asyncio.timeout(DEADLINE_S):
                if address.folder:
                    await target_checks.require_usable_folder(address.folder, draft.machine, self._machines())
                else:
                    await require_allowed_address(address, draft.local)
                    target_checks.refuse_own_port(address, self._replica.epoch.members)
                store = open_store(address)
                try:
                    marks, warning = await self._require_may_write(store, draft, request.confirm)
                    if marks is None:
                        await require_not_nested(address, open_store)
                    # Only now enable writing. Earlier, a write could have landed in the mount point of an unmounted disk.
                    await store.probe()
                    has_versions = await target_checks.check_round_trip(store, address, self._objects)
                    more = without(draft.more, WARNING)
                    if warning:
                        more[WARNING] = warning
                    draft = draft._replace(more=more | {TARGET_VERSIONS: has_versions})
                    return await self._become_writer(store, marks, draft, credentials, request.confirm)
                finally:
                    await store.close()
        except TimeoutError:
            raise TargetError(f"{address} did not pass its trial within {DEADLINE_S:g} s", "slow") from None

    def _merge_credentials(self, old: Backup | None, keys: TargetKeys) -> Credentials:
        stored = (unseal(self._sealer, old).credentials if old else None) or Credentials()
        updates = {field: text for field, text in msgspec.structs.asdict(keys).items() if text is not None}
        credentials = replace(stored, **updates)
        if not credentials.access_key or not credentials.secret_key:
            raise invalid_argument(
                "an S3 store needs its access_key and secret_key: give --to-credentials-file"
            )
        return credentials

    async def _require_may_write(
        self, store: Store, draft: Backup, confirm: bool
    ) -> tuple[Marks | None, str]:
        """Raise unless this cluster may write to the target. Return its marks (None if it is empty), and a warning or "".

        This only reads. `draft.id` is empty if the backup is being added."""
        marks, epoch = await Marks.find(store), self._replica.epoch
        if marks is None and draft.id:
            raise TargetError(
                f"{draft.address} does not hold the backup {draft.name}. Mount its disk; if it was emptied, remove the"
                " backup and add it again",
                "missing",
            )
        if marks is None:
            await require_empty(store)
            return None, ""
        id_at_target = marks.marker.id
        for other in await self._table.all():
            if other.id == id_at_target and other.name != draft.name:
                raise _target_in_use(other)
        writer = marks.writer.cluster if marks.writer else None
        has_written = await self._table.get(SALT_ROW_PREFIX + id_at_target) is not None
        is_takeover = is_foreign(writer, epoch.cluster_id, id_at_target, draft.id, has_written=has_written)
        is_other_backup = draft.id not in ("", id_at_target)
        warning = ""
        if is_takeover:
            warning = await self._require_takeover_allowed(store, id_at_target, draft.address, confirm)
        elif writer is not None or is_other_backup:
            # This raises if the target holds another backup, or if its writer is a later generation of this cluster.
            # It is skipped if this backup's own target has lost its writer mark, which `_become_writer` writes again.
            marks.require_writer(draft.id or id_at_target, epoch.cluster_id, epoch.generation)
        marks.require_cipher(cipher_of(draft))
        if confirm or not draft.id:
            await self._require_fully_restored(draft)
        return marks, warning

    async def _require_takeover_allowed(
        self, store: Store, backup_id: str, address: str, confirm: bool
    ) -> str:
        """Raise unless this cluster was restored from the target, the target has not changed since, and the operator
        confirms (TAKEOVER-1). Return a warning, or "".

        A change is detected by comparing the target with a snapshot of its file names that the restore has stored."""
        state = await self._table.restore_state(backup_id)
        if state and is_restored(state) and state.snapshot:
            change = await self._change_since(store, state.snapshot)
        else:
            change = TargetChange.NOT_NOTED  # there is no snapshot to compare with
        warning = require_takeover(state, change, address)
        if not confirm:
            raise other_writer_error(
                address,
                "this cluster was restored from it, and takes it over with --confirm. The other cluster then writes there"
                " no more, and what this one lacks counts as deleted"
                + (f". Warning: {warning}" if warning else ""),
            )
        return warning

    async def _change_since(self, store: Store, snapshot: Snapshot) -> TargetChange:
        try:
            async with asyncio.timeout(LISTING_DEADLINE_S):
                return change_between(snapshot, await take_snapshot(store, self._spool, snapshot))
        except TimeoutError:
            # The target is too large to list. Compare only its serial, a number that its writer raises as it makes progress.
            serial, _ = await read_serial(store)
            return TargetChange.SAME_SERIAL if serial == snapshot.serial else TargetChange.OTHER_SERIAL

    async def _become_writer(
        self, store: Store, marks: Marks | None, draft: Backup, credentials: Credentials | None, confirm: bool
    ) -> Backup:
        """Store the salt, and create the backup at an empty target or resume the existing one. Return the completed row."""
        epoch = self._replica.epoch
        keep_s = draft.keep_s or DEFAULT_KEEP_S
        if marks and not draft.keep_s:  # the default must not shorten the retention of an existing target
            keep_at_target_s, _ = marks.keep_in_force(await store.now_us())
            keep_s = max(keep_s, keep_at_target_s)
        draft = draft._replace(id=marks.marker.id if marks else secrets.token_hex(16), keep_s=keep_s)
        if folder_bytes := await self._choose_folder_bytes(store, marks, draft):
            draft = draft._replace(more=(draft.more or {}) | {FOLDER_BYTES: folder_bytes})
        salt = await self._choose_salt(store, marks, draft)
        await self._store_salt(draft, salt)
        draft = draft._replace(sealed=seal(self._sealer, draft.id, Secrets(credentials, salt)))
        if marks is not None:
            return await self._resume_backup(store, marks, draft, salt, epoch, confirm)
        marks = await create_backup(
            store,
            cipher_of(draft),
            backup_id=draft.id,
            salt=salt,
            cluster=epoch.cluster_id,
            generation=epoch.generation,
            keep_s=draft.keep_s,
            folder_bytes=folder_bytes,
        )
        return await _write_retention(store, marks, draft._replace(generation=epoch.generation))

    async def _resume_backup(
        self, store: Store, marks: Marks, draft: Backup, salt: bytes, epoch: Epoch, confirm: bool
    ) -> Backup:
        """Mark this cluster as the writer of an existing backup, unless the target is newer and that is not confirmed."""
        # A confirmation ends the hold by adopting the cluster's generation. Without one, the target's generation stays.
        generation_at_target = marks.writer.generation if marks.writer else 0
        draft = draft._replace(generation=epoch.generation if confirm else generation_at_target)
        lineage = Lineage(self._replica, draft, store)
        try:
            await lineage.check()
        except BackupIsNewer:  # a later state or a clone of this cluster has written the target
            if not confirm:
                return draft  # the settings are saved, but the marks stay as they are, and the backup is held
            # Write a serial above all others at the target. That stops every other copy of this cluster from writing.
            serial = await lineage.confirm()
            more = (draft.more or {}) | {CONFIRMED: list(serial), WARNING: OLDER_ACCESS_WARNING}
            # A new `created_us` discards the stored progress, which describes an earlier state of the target.
            draft = draft._replace(created_us=serial.time_us, more=more)
        marks = await take_over(
            store, cipher_of(draft), salt=salt, cluster=epoch.cluster_id, generation=draft.generation
        )
        return await _write_retention(store, marks, draft)

    async def _choose_folder_bytes(self, store: Store, marks: Marks | None, draft: Backup) -> int:
        """Return `Marker.folder_bytes`: a new encrypted backup hides names, and an existing one keeps its format."""
        if marks is None:
            return await longest_folder(store) if draft.recipient else 0
        return draft.folder_bytes or marks.marker.folder_bytes

    async def _choose_salt(self, store: Store, marks: Marks | None, draft: Backup) -> bytes:
        """Return the salt that the target was written with, if this cluster has it or can read it. Else return another."""
        if marks is None:
            return secrets.token_bytes(SALT_BYTES)
        candidates = [unseal(self._sealer, draft).salt] if draft.sealed else []
        candidates += await self._table.salts(self._sealer, draft.id)
        for salt in candidates:
            if marks.has_salt(salt):
                return salt
        if marks.marker.folder_bytes:
            raise _conflict(
                f"this cluster lacks the key of the names in the backup at {draft.address}, so it cannot continue it;"
                " you can still restore from it. Add a backup at an empty place",
                "OtherBackup",
            )
        is_encrypted = bool(draft.recipient)  # then the cluster cannot decrypt the target's copy of the salt
        salt_at_target = None if is_encrypted else await marks.read_salt(store, PLAIN)
        return salt_at_target or next(iter(candidates), None) or secrets.token_bytes(SALT_BYTES)

    # --- writing the cluster's rows

    def _as_removed(self, backup: Backup, salt: bytes) -> Backup:
        return backup._replace(removed=True, sealed=seal(self._sealer, backup.id, Secrets(None, salt)))

    async def _store_salt(self, backup: Backup, salt: bytes) -> None:
        """Write the salt's row, and delete the oldest rows beyond MAX_REMOVED_ROWS."""
        salt_row = self._as_removed(backup, salt)._replace(name=SALT_ROW_PREFIX + backup.id)
        await self._table.change(salt_row.name, lambda _: salt_row)
        rows = await self._table.all(removed=True)
        removed = [row for row in rows if row.removed and row.name != salt_row.name]
        for old in sorted(removed, key=lambda row: row.created_us)[:-MAX_REMOVED_ROWS]:
            await self._table.change(old.name, lambda row: None if row is None or row.removed else row)
            rows.remove(old)
            if all(other.id != old.id for other in rows):
                # No row names that target any more, so also delete the list of serials that were written to it.
                await self._table.change_ledger(old.id, lambda _: None)

    async def _mark_restore_used(self, backup_id: str) -> None:
        """A restore permits only one takeover, because another cluster may write to the target afterwards."""
        await self._table.change_restored(
            lambda row: row._replace(used=True) if row and row.backup_id == backup_id else row
        )

    async def _commit(self, expected: Backup | None, new: Backup) -> None:
        conflict = _conflict(
            f"the backup {new.name} was changed meanwhile; look at it, and try again", "ChangedMeanwhile"
        )
        await self._table.change(new.name, lambda row: new if row in (expected, new) else conflict)
        with suppress(Unavailable):  # the peers also poll the table
            await self._backups.wake()

    # --- forwarding to a folder's machine

    def _own_machine(self) -> str:
        """Return the name of this peer's machine. That is its zone, unless its disk was moved to another machine."""
        me = self._replica.epoch.member(self._replica.me)
        if me is None:
            raise Unavailable("this peer has left the ring; ask another one")
        return self._replica.strays.get(me.id, me.zone)

    def _machines(self) -> Sequence[str]:
        return sorted({member.zone for member in self._replica.epoch.members})

    async def _forward_to_machine(self, draft: Backup, request: BackupToSet) -> None:
        replica = self._replica
        candidates = list(filter(replica.epoch.member, replica.members_on(draft.machine)))
        if not candidates:
            raise invalid_argument(
                f"there is no machine {draft.machine[:80]!r}, only {listed(self._machines()[:20])}"
            )
        member = next(filter(self._members.is_living, candidates), None)
        if member is None:
            raise _conflict(
                f"no peer of {draft.machine} runs, so its folder cannot be tried; start it", "MachineDown"
            )
        message = messages.BackupSet(tag=0, name=draft.name, wish=msgspec.msgpack.encode(request))
        try:
            reply = await ask(replica.env, replica.send, member, message, DEADLINE_S + 15)
        except Unavailable as error:
            raise UnknownOutcome(
                f"{draft.machine} did not answer ({error}); see `atoll backup list`"
            ) from None
        if status := reply.http_status:
            raise _error_class(status)(reply.text, code=reply.code, status=status)

    def _on_forwarded(self, message: messages.BackupSet, reply: Reply[BackupSetOk]) -> None:
        async def apply_and_answer(answer: Reply[BackupSetOk]) -> None:
            try:
                request = msgspec.msgpack.decode(message.wish, type=BackupToSet)
                await self.apply(message.name, request)
            except AtollError as error:
                answer(BackupSetOk(error.status, error.code, str(error)))
            else:
                answer(BackupSetOk(http_status=0, code="", text=""))

        answer_later(self._replica.env, apply_and_answer, reply, "setting up a backup")


async def _write_retention(store: Store, marks: Marks, draft: Backup) -> Backup:
    applies_from_us = await marks.set_keep(store, draft.keep_s)
    return draft._replace(more=(draft.more or {}) | {KEEP_FROM: applies_from_us})


def _concerns_target(request: BackupToSet) -> bool:
    """False if only the buckets or the rate limit change, which works while the target is unreachable.

    An empty request tests the target again."""
    return (
        request != BackupToSet(buckets=request.buckets, bytes_per_s=request.bytes_per_s)
        or request == BackupToSet()
    )


def _parse_destination(text: str) -> tuple[Address, str]:
    """Return the address, and the machine of MACHINE:/FOLDER or else ""."""
    match = _MACHINE_AND_FOLDER.fullmatch(text.strip())
    if match and match[1].lower() not in ("http", "https", "s3"):
        return Address.parse(match[2]), match[1]
    return Address.parse(text), ""


def _error_class(http_status: int) -> type[AtollError]:
    if http_status == 503:
        return Unavailable
    return AtollError if http_status >= 500 else Invalid


def _target_in_use(other: Backup) -> Conflict:
    return _conflict(
        f"the backup {other.name} writes there already; change that one, or choose another place",
        "TargetNotEmpty",
    )


def _conflict(message: str, code: str) -> Conflict:
    return Conflict(message, code=code, status=409)
