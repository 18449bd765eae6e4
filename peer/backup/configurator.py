"""Adds, changes and removes backups. Nothing changes in the cluster or at a target unless the target passes its trial.

The salt of a target is stored before its marker is written, in a row of its own that is never active. So neither `remove`
nor a crash leaves a target whose salt the cluster lacks. A folder is set up by a peer of its machine (message BACKUP_SET).
"""

from __future__ import annotations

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

from peer.accounts.sealing import Sealer
from peer.backup import target_checks
from peer.backup.catalog.buckets import closed_buckets
from peer.backup.catalog.common import without
from peer.backup.guarded_stores import guarded_store, require_allowed_address
from peer.backup.instance import cipher_of
from peer.backup.lineage import CONFIRMED, BackupIsNewer, Lineage
from peer.backup.records import Backup, Secrets, seal, unseal
from peer.backup.service import Backups
from peer.backup.takeover import TargetChange, change_between, is_foreign, is_restored
from peer.backup.takeover_text import OLDER_ACCESS_WARNING, refusal, require_takeover
from peer.backup.target import marks as target
from peer.backup.target.ciphers import PLAIN, for_recipient
from peer.backup.target.marks import Marks
from peer.backup.target.snapshots import Snapshot, read_serial, take_snapshot
from peer.backup.target.store import Address, Credentials, Store, TargetError
from peer.base.shapes import about
from peer.base.words import listed, names
from peer.errors import AtollError, Conflict, Invalid, NotFound, Unavailable, UnknownOutcome, invalid_argument
from peer.objects.callers import as_system
from peer.objects.store import Objects
from peer.replication import messages
from peer.replication.env import Reply, answer_later
from peer.replication.messages import BackupSetOk
from peer.replication.quorum import ask
from peer.replication.replica import Replica

NAME: Final = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
BACKUPS_MOST: Final = 8
BUCKETS_MOST: Final = 1000
RETIRED_MOST: Final = 200
"""So many rows of removed backups and of salts stay. A target whose salt is forgotten gets all its records anew."""
KEEP_S: Final = 30 * 86_400
KEEP_FROM: Final = "keep_from_us"
"""In `Backup.more`: when its `keep_s` begins to apply."""
TARGET_VERSIONS: Final = "target_versions"
"""In `Backup.more`: whether the target kept versions of its files when it was last tried."""
WARNING: Final = "warning"
"""In `Backup.more`: for the operator, if the last change was an uncertain takeover, or ended a hold."""
DEADLINE_S: Final = 90.0
LISTING_S: Final = 45.0
"""The part of DEADLINE_S in which a takeover lists the target."""
RATE_LEAST: Final = 1000
_SALT_ROW: Final = "~"
_ON_MACHINE: Final = re.compile(r"([^/]+):(/(?!/).*)")


class TargetKeys(Struct):
    """They are never shown again. What is left out stays."""

    access_key: Annotated[str, msgspec.Meta(min_length=1, max_length=1024)] | None = None
    secret_key: Annotated[str, msgspec.Meta(min_length=1, max_length=1024)] | None = None
    region: Annotated[str, msgspec.Meta(max_length=100)] | None = None
    ca: Annotated[str, msgspec.Meta(max_length=32_768)] | None = None
    """Certificate authorities as PEM, trusted in place of the system's."""


class BackupToSet(Struct):
    """Of an existing backup, what is left out stays."""

    to: str | None = None
    """https://HOST/BUCKET[/PREFIX], MACHINE:/FOLDER, or /FOLDER on the machine of the answering peer. It never changes."""
    credentials: TargetKeys | None = None
    encrypt_to: Annotated[str, msgspec.Meta(max_length=4096)] | None = None
    """A public key of age. It never changes. A new backup needs this or `plain`."""
    plain: bool = False
    buckets: Annotated[list[str], msgspec.Meta(max_length=BUCKETS_MOST)] | None = None
    """Empty for all."""
    keep_s: Annotated[int, msgspec.Meta(ge=1, le=100 * 365 * 86_400)] | None = None
    """How long replaced and deleted data stays at the target; by default 30 days, or longer if that applies there."""
    bytes_per_s: Annotated[int, msgspec.Meta(ge=0, le=2**53), about("0 for no limit.")] | None = None
    local: bool | None = None
    """Whether it may have an address of the peers' own machines or a link-local one."""
    confirm: bool = False
    """Go on with a backup that is held, or take over the target that this cluster was restored from."""


class Members(Protocol):
    """`peer.status.cluster.ClusterView` implements it."""

    def is_living(self, member: str) -> bool: ...

    async def members_without_backups(self) -> list[str]: ...


class BackupConfigurator:
    """One for each peer."""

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
        replica.serve(messages.BackupSet, self._on_set, votes=False)

    async def apply(self, name: str, wish: BackupToSet) -> Backup:
        """Add or change a backup, and return it."""
        if NAME.fullmatch(name) is None:
            raise invalid_argument(
                f"{name[:80]!r} is not a name for a backup; use up to 63 lower-case letters, digits and dashes"
            )
        row = await self._table.get(name)
        old = None if row is None or row.removed else row
        draft = self._draft(name, old, wish)
        await self._need_buckets(set(draft.buckets) - set(old.buckets if old else ()))
        if old is None:
            await self._need_room(draft)
        elif old.buckets:
            await self._need_open(draft, but=old.buckets)
        if old is not None and not _concerns_target(wish):
            await self._commit(row, draft._replace(more=without(draft.more, WARNING) or None))
        elif draft.machine in ("", self._zone()):
            backup = await self._with_target(draft, old, wish)
            await self._commit(row, backup)
            await self._use_up_restore(backup.id)
        else:
            await self._hand_over(draft, wish)
        return await self._table.find(name)

    async def remove(self, name: str) -> None:
        """End a backup, and forget the keys of its target."""
        backup = await self._table.find(name)
        await self._commit(backup, self._retired(backup, unseal(self._sealer, backup).salt))

    # --- what is wished

    def _draft(self, name: str, old: Backup | None, wish: BackupToSet) -> Backup:
        """The backup without what its target decides: a new one has no id, secrets, generation or default keep yet."""
        if wish.encrypt_to is not None and wish.plain:
            raise invalid_argument("a backup is encrypted or plain; give --encrypt-to or --plain, not both")
        if wish.bytes_per_s and wish.bytes_per_s < RATE_LEAST:
            raise invalid_argument(
                f"a limit of {wish.bytes_per_s} bytes a second is too low; give a unit, as in 10MB"
            )
        if old is None:
            draft = self._new(name, wish)
        else:
            self._refuse_change(draft := old, wish)
        if draft.machine and wish.credentials is not None:
            raise invalid_argument(
                "a folder needs no keys and no certificates; leave out --to-credentials-file and --to-ca-file"
            )
        return draft._replace(
            buckets=draft.buckets if wish.buckets is None else tuple(sorted(set(wish.buckets))),
            keep_s=wish.keep_s or draft.keep_s,
            bytes_per_s=draft.bytes_per_s if wish.bytes_per_s is None else wish.bytes_per_s,
            local=draft.local if wish.local is None else wish.local,
        )

    def _new(self, name: str, wish: BackupToSet) -> Backup:
        if wish.to is None:
            raise NotFound(
                f"there is no backup {name!r} to change; a new one needs --to", code="NoSuchBackup"
            )
        address, machine = _place(wish.to)
        if wish.encrypt_to is None and not wish.plain:
            raise invalid_argument(
                "give --encrypt-to with a public key (`age-keygen -o FILE` makes one), or --plain for a backup that is not"
                " encrypted and leaves out encrypted buckets and the secrets of accounts"
            )
        if wish.encrypt_to is not None:
            for_recipient(wish.encrypt_to)
        return Backup(
            name=name, id="", address=str(address), machine=(machine or self._zone()) if address.folder else "",
            sealed=b"", local=False, recipient=(wish.encrypt_to or "").strip(), keep_s=0, buckets=(), bytes_per_s=0,
            created_us=self._replica.env.wall_us(), generation=0,
        )  # fmt: skip

    @staticmethod
    def _refuse_change(old: Backup, wish: BackupToSet) -> None:
        address, machine = _place(wish.to or old.address)
        cipher = PLAIN if wish.plain else None if wish.encrypt_to is None else for_recipient(wish.encrypt_to)
        if str(address) != old.address:
            why = f"goes to {old.address}, and that never changes; add another backup"
        elif machine not in ("", old.machine):
            why = f"is written by {old.machine}; if its disk has moved, remove the backup and add it again"
        elif cipher is not None and cipher.fingerprint != cipher_of(old).fingerprint:
            how = f"encrypted to {old.recipient}" if old.recipient else "plain"
            why = f"is {how}, and that never changes; add another backup at another place"
        else:
            return
        raise _conflict(f"the backup {old.name} {why}", "CannotChange")

    async def _need_buckets(self, wanted: set[str]) -> None:
        with as_system():
            for name in sorted(wanted):
                await self._objects.buckets.find(name, fresh=True)

    async def _need_open(self, draft: Backup, but: tuple[str, ...] = ()) -> None:
        """For a target that may have more of a bucket than the cluster."""
        for name in await closed_buckets(self._replica):
            if name not in but and (not draft.buckets or name in draft.buckets):
                raise _conflict(
                    f"bucket {name!r} is not completely restored, and the backup would count the rest as deleted;"
                    " finish `atoll backup restore` first",
                    "InvalidBucketState",
                )

    async def _need_room(self, draft: Backup) -> None:
        others = await self._table.all()
        if len(others) >= BACKUPS_MOST:
            raise _conflict(
                f"a cluster has at most {BACKUPS_MOST} backups; remove one first", "TooManyBackups"
            )
        for other in others:
            if (other.address, other.machine) == (draft.address, draft.machine):
                raise _taken(other)
        if old := await self._members.members_without_backups():
            raise _conflict(
                f"{names(old)} cannot take part in a backup; upgrade all members first", "OldVersion"
            )

    # --- the target

    async def _with_target(self, draft: Backup, old: Backup | None, wish: BackupToSet) -> Backup:
        """Try the target, make it this cluster's if it may be, and return the whole backup."""
        address = Address.parse(draft.address)
        credentials = None if address.folder else self._credentials(old, wish.credentials or TargetKeys())

        def opened(place: Address) -> Store:
            return guarded_store(place, credentials, draft.local, clock_us=self._replica.env.wall_us)

        try:
            async with asyncio.timeout(DEADLINE_S):
                if address.folder:
                    await target_checks.require_usable_folder(address.folder, draft.machine, self._machines())
                else:
                    await require_allowed_address(address, draft.local)
                    target_checks.refuse_own_port(address, self._replica.epoch.members)
                store = opened(address)
                try:
                    marks, warning = await self._examined(store, draft, wish.confirm)
                    if marks is None:
                        await target.require_not_nested(address, opened)
                    # Not earlier: it makes a folder take writes, even an empty mount point.
                    await store.probe()
                    has_versions = await target_checks.check_round_trip(store, address, self._objects)
                    more = without(draft.more, WARNING) | ({WARNING: warning} if warning else {})
                    draft = draft._replace(more=more | {TARGET_VERSIONS: has_versions})
                    return await self._claimed(store, marks, draft, credentials, wish.confirm)
                finally:
                    await store.close()
        except TimeoutError:
            raise TargetError(f"{address} did not pass its trial within {DEADLINE_S:g} s", "slow") from None

    def _credentials(self, old: Backup | None, keys: TargetKeys) -> Credentials:
        known = (unseal(self._sealer, old).credentials if old else None) or Credentials()
        given = {field: text for field, text in msgspec.structs.asdict(keys).items() if text is not None}
        found = replace(known, **given)
        if not found.access_key or not found.secret_key:
            raise invalid_argument(
                "an S3 store needs its access_key and secret_key: give --to-credentials-file"
            )
        return found

    async def _examined(self, store: Store, draft: Backup, confirm: bool) -> tuple[Marks | None, str]:
        """Raise unless this cluster may write there. Return the marks (None for an empty place) and a warning. It only
        reads."""
        marks, epoch = await Marks.find(store), self._replica.epoch
        if marks is None and draft.id:
            raise TargetError(
                f"{draft.address} does not hold the backup {draft.name}. Mount its disk; if it was emptied, remove the"
                " backup and add it again",
                "missing",
            )
        if marks is None:
            await target.require_empty(store)
            return None, ""
        for other in await self._table.all():
            if other.id == marks.marker.id and other.name != draft.name:
                raise _taken(other)
        writer = marks.writer.cluster if marks.writer else None
        has_salt = await self._table.get(_SALT_ROW + marks.marker.id) is not None
        warning = ""
        if is_foreign(writer, epoch.cluster_id, marks.marker.id, draft.id, has_written=has_salt):
            warning = await self._need_restore(store, marks.marker.id, draft.address, confirm)
        elif writer is not None or draft.id not in ("", marks.marker.id):
            marks.require_writer(draft.id or marks.marker.id, epoch.cluster_id, epoch.generation)
        marks.require_cipher(cipher_of(draft))
        if confirm or not draft.id:
            await self._need_open(draft)
        return marks, warning

    async def _need_restore(self, store: Store, backup_id: str, address: str, confirm: bool) -> str:
        """BACKUP-3, TAKEOVER-1. Return a warning, or ""."""
        state = await self._table.restore_state(backup_id)
        noted = state.snapshot if state and is_restored(state) else None
        warning = require_takeover(
            state, await self._change(store, noted) if noted else TargetChange.NOT_NOTED, address
        )
        if not confirm:
            raise refusal(
                address,
                "this cluster was restored from it, and takes it over with --confirm. The other cluster then writes there"
                " no more, and what this one lacks counts as deleted" + (warning and f". Warning: {warning}"),
            )
        return warning

    async def _change(self, store: Store, noted: Snapshot) -> TargetChange:
        try:
            async with asyncio.timeout(LISTING_S):
                return change_between(noted, await take_snapshot(store, self._spool, noted))
        except TimeoutError:
            serial, _ = await read_serial(store)
            return TargetChange.SAME_SERIAL if serial == noted.serial else TargetChange.OTHER_SERIAL

    async def _claimed(
        self, store: Store, marks: Marks | None, draft: Backup, credentials: Credentials | None, confirm: bool
    ) -> Backup:
        epoch, cipher = self._replica.epoch, cipher_of(draft)
        draft = draft._replace(
            id=marks.marker.id if marks else secrets.token_hex(16),
            keep_s=draft.keep_s or max(KEEP_S, marks.keep_in_force(await store.now_us())[0] if marks else 0),
        )
        salt = await self._salt(store, marks, draft)
        await self._keep_salt(draft, salt)
        draft = draft._replace(sealed=seal(self._sealer, draft.id, Secrets(credentials, salt)))
        generation = epoch.generation
        if marks is None:
            marks = await target.create_backup(
                store, cipher, backup_id=draft.id, salt=salt, cluster=epoch.cluster_id, generation=generation,
                keep_s=draft.keep_s,
            )  # fmt: skip
        else:
            if not confirm:  # neither a change nor adding it again ends a hold
                generation = marks.writer.generation if marks.writer else 0
            lineage = Lineage(self._replica, draft, store)
            try:
                await lineage.check()
            except BackupIsNewer:  # BACKUP-6
                if not confirm:
                    return draft._replace(generation=generation)
                serial = await lineage.confirm()
                # As if it were added anew: its progress is about a past that the target has left behind.
                more = (draft.more or {}) | {CONFIRMED: list(serial), WARNING: OLDER_ACCESS_WARNING}
                draft = draft._replace(created_us=serial.time_us, more=more)
            marks = await target.take_over(
                store, cipher, salt=salt, cluster=epoch.cluster_id, generation=generation
            )
        return draft._replace(
            generation=generation,
            more=(draft.more or {}) | {KEEP_FROM: await marks.set_keep(store, draft.keep_s)},
        )

    async def _salt(self, store: Store, marks: Marks | None, draft: Backup) -> bytes:
        """The salt that the target was written with, if this cluster can know it; else a new one."""
        if marks is None:
            return secrets.token_bytes(32)
        kept, restored = await self._table.get(_SALT_ROW + draft.id), await self._table.restored()
        rows = [draft] * bool(draft.sealed) + ([kept] if kept else [])
        if restored is not None and restored.backup_id == draft.id and restored.sealed:
            rows.append(draft._replace(sealed=restored.sealed))
        known = [salt for row in rows if len(salt := unseal(self._sealer, row).salt) == 32]
        for salt in known:
            if marks.has_salt(salt):
                return salt
        plain = None if draft.recipient else await marks.read_salt(store, PLAIN)
        return plain or next(iter(known), None) or secrets.token_bytes(32)

    # --- rows

    def _retired(self, backup: Backup, salt: bytes) -> Backup:
        return backup._replace(removed=True, sealed=seal(self._sealer, backup.id, Secrets(None, salt)))

    async def _keep_salt(self, backup: Backup, salt: bytes) -> None:
        row = self._retired(backup, salt)._replace(name=_SALT_ROW + backup.id)
        await self._table.change(row.name, lambda _: row)
        rows = await self._table.all(removed=True)
        retired = [one for one in rows if one.removed and one.name != row.name]
        for old in sorted(retired, key=lambda one: one.created_us)[:-RETIRED_MOST]:
            await self._table.change(old.name, lambda now: None if now is None or now.removed else now)
            rows.remove(old)
            if all(other.id != old.id for other in rows):
                await self._table.change_ledger(old.id, lambda _: None)

    async def _use_up_restore(self, backup_id: str) -> None:
        """A restore permits one taking over, since the target may have gone on elsewhere afterwards."""
        await self._table.change_restored(
            lambda now: now._replace(used=True) if now and now.backup_id == backup_id else now
        )

    async def _commit(self, read: Backup | None, wanted: Backup) -> None:
        raced = _conflict(
            f"the backup {wanted.name} was changed meanwhile; look at it, and try again", "ChangedMeanwhile"
        )
        await self._table.change(wanted.name, lambda now: wanted if now in (read, wanted) else raced)
        with suppress(Unavailable):  # the peers also read the table by themselves
            await self._backups.wake()

    # --- other machines

    def _zone(self) -> str:
        me = self._replica.epoch.member(self._replica.me)
        if me is None:
            raise Unavailable("this peer has left the ring; ask another one")
        return self._replica.strays.get(me.id, me.zone)

    def _machines(self) -> Sequence[str]:
        return sorted({member.zone for member in self._replica.epoch.members})

    async def _hand_over(self, draft: Backup, wish: BackupToSet) -> None:
        """Have a peer of the folder's machine apply the wish."""
        replica = self._replica
        there = list(filter(replica.epoch.member, replica.members_on(draft.machine)))
        if not there:
            raise invalid_argument(
                f"there is no machine {draft.machine[:80]!r}, only {listed(self._machines()[:20])}"
            )
        living = next(filter(self._members.is_living, there), None)
        if living is None:
            raise _conflict(
                f"no peer of {draft.machine} runs, so its folder cannot be tried; start it", "MachineDown"
            )
        message = messages.BackupSet(0, draft.name, msgspec.msgpack.encode(wish))
        try:
            reply = await ask(replica.env, replica.send, living, message, DEADLINE_S + 15)
        except Unavailable as error:
            raise UnknownOutcome(
                f"{draft.machine} did not answer ({error}); see `atoll backup list`"
            ) from None
        if status := reply.http_status:
            raise (Unavailable if status == 503 else AtollError if status >= 500 else Invalid)(
                reply.text, code=reply.code, status=status
            )

    def _on_set(self, message: messages.BackupSet, reply: Reply[BackupSetOk]) -> None:
        async def work(answer: Reply[BackupSetOk]) -> None:
            try:
                await self.apply(message.name, msgspec.msgpack.decode(message.wish, type=BackupToSet))
            except AtollError as error:
                answer(BackupSetOk(error.status, error.code, str(error)))
            else:
                answer(BackupSetOk(0, "", ""))

        answer_later(self._replica.env, work, reply, "setting up a backup")


def _concerns_target(wish: BackupToSet) -> bool:
    """Buckets and the limit can be changed while the target is away."""
    return wish != BackupToSet(buckets=wish.buckets, bytes_per_s=wish.bytes_per_s) or wish == BackupToSet()


def _place(text: str) -> tuple[Address, str]:
    """The address, and the machine if one is named."""
    named = _ON_MACHINE.fullmatch(text.strip())
    if named and named[1].lower() not in ("http", "https", "s3"):
        return Address.parse(named[2]), named[1]
    return Address.parse(text), ""


def _taken(other: Backup) -> Conflict:
    return _conflict(
        f"the backup {other.name} writes there already; change that one, or choose another place",
        "TargetNotEmpty",
    )


def _conflict(message: str, code: str) -> Conflict:
    return Conflict(message, code=code, status=409)
