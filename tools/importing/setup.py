"""Copies a bucket's settings, in an order that never grants more access than the source does.

`before` runs before the objects are copied, and sets versioning, object lock and restrictions. `after` sets what grants
access, expires or locks, with the policy last. If a policy or public access block denies the import's own requests, it
is *relaxed* until the pass ends, but only for the bucket's tenant.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import NamedTuple

from peer.errors import AtollError, Denied, Invalid, Unavailable
from tools.importing import settings
from tools.importing.marks import TAG, Mark, holds_only_copies
from tools.importing.places import Json, Place
from tools.importing.plan import bucket_exists, owner_of
from tools.importing.report import Report
from tools.importing.settings import (
    ACL,
    BLOCK,
    CORS,
    DENYING_FLAGS,
    ENFORCED,
    LIFECYCLE,
    OWNERSHIP,
    POLICY,
    RETENTION,
    SSE_C,
    TAGS,
    WEBSITE,
    Parts,
    Setting,
    denies,
)

ENABLED, SUSPENDED = "Enabled", "Suspended"
MAX_TAGS = 50


class Prepared(NamedTuple):
    exists: bool
    """False only in a dry run."""
    versions: bool
    locks: bool
    acls: bool
    """Whether ACLs have an effect at the source."""
    may_grant: bool
    """Whether access may be granted (IMPORT-2)."""
    default_retention: bool
    encrypts: bool


class Setup:
    """Syncs the settings of one bucket. Methods raise only if the bucket is unusable, or a store does not answer."""

    def __init__(
        self, source: Place, target: Place, bucket: str, into: str, report: Report, *, dry: bool = False
    ) -> None:
        """With `dry`, only report, and assume that the target would accept every setting."""
        self._source = source
        self._target = target
        self._bucket = bucket
        self._into = into
        self._report = report
        self._dry = dry
        self._mark = Mark.new(source.urls[0], bucket)
        self._ours: bool | None = None
        self._exists = False
        self._first = True
        self._others: set[str] = set()
        """Those of `settings.OTHERS` that the source has, or may have."""
        self._refused: dict[str, set[str]] = {}
        """Setting -> the normal forms of parts that the target has refused."""
        self._wanted: dict[str, Parts | None] = {}
        self._actual: dict[str, Parts | None] = {}
        """The settings of the source and of the target in this pass; None for one that cannot be read."""
        self._stored_mark = ""
        """The mark as it is stored at the target."""
        self._to_restore: list[tuple[Setting, Parts]] | None = None
        self._relax_lock = threading.RLock()
        self._may_grant = self._locks = False
        self._status = self._final_status = ""
        self._writers = 0
        self._switching = threading.Condition()

    @contextmanager
    def during_pass(self) -> Iterator[None]:
        """Wrap one pass. On exit, even after an error, restore the settings that were relaxed."""
        self._wanted, self._actual, self._to_restore = {}, {}, None
        self._target.when_denied = self._relax
        try:
            yield
        finally:
            self._target.when_denied = lambda: False
            with self._reporting("versioning"):
                self._set_status(self._final_status or self._status)
            self._restore()

    def before(self, versions: bool | None) -> Prepared:
        """Create and prepare the bucket. `versions`: whether to copy old versions; None follows the source's versioning."""
        versioning = self._source.find("get_bucket_versioning", self._bucket)
        locks = "ObjectLockConfiguration" in self._source.find("get_object_lock_configuration", self._bucket)
        status = versioning.get("Status", "")
        self._create_or_adopt(listable=bool(status))
        for extra in settings.versioning_extras(versioning):
            self._report.not_copied(f"versioning: Atoll does not have {extra}")
        if not status and self._read_target("get_bucket_versioning").get("Status"):
            self._report.not_copied(f"versioning: {self._into} keeps versions, and the source does not")
        versions = bool(status) if versions is None else versions
        versions = versions and self._enable_versioning(status or ENABLED)
        self._locks = locks and self._enable_locks(versions)
        if self._first:
            self._report_others()
            for setting in (TAGS, CORS, LIFECYCLE, ACL):
                self._at_source(setting)  # reports unsupported parts early
        self._may_grant = self._restrict()
        server = versioning.get("ResponseMetadata", {}).get("HTTPHeaders", {}).get("server")
        if server == "AmazonS3" and not {"IgnorePublicAcls", "RestrictPublicBuckets"} <= set(
            self._at_source(BLOCK) or ()
        ):
            self._report.warn(
                "the public access block of an AWS account is not copied, so public ACLs and policies take effect here;"
                " if the account has one, give the source bucket its own, too"
            )
        self._first = False
        acls = self._at_source(OWNERSHIP) != [ENFORCED]
        retains = self._locks and bool(self._at_target(RETENTION))
        return Prepared(
            self._exists,
            versions,
            self._locks,
            acls,
            self._may_grant,
            retains,
            self._is_set_at_target("encryption"),
        )

    def after(self) -> None:
        """Copy the remaining settings. Call it only after all objects are copied, or a default retention would lock them."""
        if not self._dry:  # read the settings again: copying the objects may have taken days
            self._wanted, self._actual = {}, {}
            self._at_target(TAGS)
            self._mark.read(self._stored_mark)
            self._may_grant = self._restrict()
        retention = [RETENTION] if self._locks or self._at_target(RETENTION) else []
        blocked = [SSE_C] if self._at_source(SSE_C) or SSE_C.name in self._mark.digests else []
        for setting in (TAGS, CORS, WEBSITE, LIFECYCLE, *retention, *blocked, ACL, OWNERSHIP):
            self._sync(setting)
        with self._reporting("versioning"):
            self._set_status(self._final_status or self._status)
        self._sync(POLICY)
        if None not in (self._at_target(POLICY), self._at_source(POLICY)):
            self._sync(BLOCK)

    # --- the bucket and its mark

    def _create_or_adopt(self, *, listable: bool) -> None:
        """Create the bucket if it is missing, and decide whether the import may change its settings (IMPORT-3)."""
        self._exists = bucket_exists(self._target, self._into)
        if not self._exists:
            self._ours, self._mark.digests = True, {}
            if not self._dry:
                self._target.ask("create_bucket", Bucket=self._into)
                self._exists = True
        self._at_target(TAGS)
        if self._mark.read(self._stored_mark):
            self._ours = True
        elif self._ours is None:
            self._ours = holds_only_copies(
                self._source, self._target, self._bucket, self._into, versions=listable
            )
        self._write_mark()

    def _write_mark(self, *, may_relax: bool = True) -> None:
        """Store the mark if it has changed. If that is impossible, the next run falls back on `holds_only_copies`."""
        tags = self._at_target(TAGS)
        if self._ours and tags is not None and len(tags) < MAX_TAGS and self._stored_mark != self._mark.text:
            with suppress(Denied):
                self._send(TAGS, tags, may_relax=may_relax)

    # --- versions and locks

    def _enable_versioning(self, status: str) -> bool:
        """Turn versioning on, and schedule `status` for the end of the pass. Return whether the target keeps versions."""
        self._status = self._read_target("get_bucket_versioning").get("Status", "")
        if self._ours:
            self._final_status = status
            self._set_status(self._status if self._status == status else ENABLED)
        elif self._status != ENABLED:
            self._report.not_copied(
                f"old versions: {self._into} keeps none; `atoll bucket versioning {self._into} --enable` changes that"
            )
            return False
        elif status == SUSPENDED:
            self._report.not_copied(f"suspended versioning: {self._not_ours}")
        return True

    def _set_status(self, status: str) -> None:
        if status != self._status and not self._dry:
            config = {"Status": status}
            self._target.ask("put_bucket_versioning", Bucket=self._into, VersioningConfiguration=config)
        self._status = status

    @contextmanager
    def writing(self, null: bool) -> Iterator[None]:
        """Wrap the write of one version. If the source has suspended versioning, suspend it at the target for null
        versions, so that they replace each other as at the source, and enable it for all others."""
        status = SUSPENDED if null and self._final_status == SUSPENDED else ENABLED
        if self._final_status != SUSPENDED:
            yield
            return
        with self._switching:
            self._switching.wait_for(lambda: self._status == status or not self._writers)
            self._set_status(status)
            self._writers += 1
        try:
            yield
        finally:
            with self._switching:
                self._writers -= 1
                self._switching.notify_all()

    def _enable_locks(self, versions: bool) -> bool:
        """Switch object lock on if that is possible. Returns whether the target has it."""
        if "ObjectLockConfiguration" in self._read_target("get_object_lock_configuration"):
            return True
        if self._ours and versions:
            self._send(RETENTION, [])
            return True
        self._report.not_copied(f"retention and legal holds: {self._into} has no object lock")
        return False

    # --- settings that are never set

    def _report_others(self) -> None:
        """Report each of `settings.OTHERS` that only the source has."""
        for name, operation in settings.OTHERS.items():
            self._others.add(name)
            with self._reporting(name), suppress(Invalid):  # some stores answer unknown operations with 400
                if not settings.is_set(self._source.find(operation, self._bucket)):
                    self._others.remove(name)
                elif not self._is_set_at_target(name):
                    remedy = settings.REMEDIES.get(name, "Atoll does not have that")
                    self._report.not_copied(f"{name}: {remedy.format(self._into)}")

    def _is_set_at_target(self, name: str) -> bool:
        with suppress(Denied):
            return settings.is_set(self._read_target(settings.OTHERS[name]))
        return False

    # --- access

    def _restrict(self) -> bool:
        """Apply the source's access restrictions. Return whether all of them are in force (IMPORT-2)."""
        block, ownership, policy = (self._at_source(setting) for setting in (BLOCK, OWNERSHIP, POLICY))
        old_block, old_policy = self._at_target(BLOCK), self._at_target(POLICY)
        flags = {name for name in block or () if name in DENYING_FLAGS}
        if old_block is not None and not flags <= set(old_block):
            self._change(BLOCK, sorted(flags | set(old_block)))
        if ownership == [ENFORCED]:
            self._change(ACL, [])
        if ownership is not None:
            self._change(OWNERSHIP, ownership)
        if policy is not None and old_policy is not None:
            kept = [part for part in old_policy if POLICY.form([part])[0] in POLICY.form(policy)]
            if len(kept) < len(old_policy) or not self._has_all_denies(policy):
                relaxed = self._relaxed(POLICY, [part for part in policy if denies(part)])
                self._change(POLICY, relaxed + [part for part in kept if not denies(part)])
        return (
            None not in (block, ownership, policy)
            and "requester pays" not in self._others  # it denies anonymous requests
            and flags <= set(self._at_target(BLOCK) or ())
            and (ownership != [ENFORCED] or self._at_target(OWNERSHIP) == ownership)
            and self._has_all_denies(policy or [])
            # The principals that a Deny exempts may be different people at the target.
            and not any(denies(part) and "NotPrincipal" in part for part in policy or ())
        )

    def _has_all_denies(self, policy: Parts) -> bool:
        """Whether the target's policy has every Deny of `policy`, relaxed or not."""
        wanted, actual = (
            set(POLICY.form(self._relaxed(POLICY, [part for part in parts if denies(part)])))
            for parts in (policy, self._at_target(POLICY) or [])
        )
        return wanted <= actual

    def _relaxed(self, setting: Setting, parts: Parts) -> Parts:
        """The policy or public access block, changed so that it does not deny the bucket's own tenant."""
        if setting is BLOCK:
            return [name for name in parts if name in DENYING_FLAGS]
        return [settings.exempting(part, self._tenant) if denies(part) else part for part in parts]

    @cached_property
    def _tenant(self) -> str:
        return owner_of(self._target)

    def _relax(self) -> bool:
        """Relax the policy and public access block, if the import wrote them. Return whether this pass relaxed any."""
        with self._relax_lock:
            if self._to_restore is None and self._ours and not self._dry:
                self._to_restore = []
                for setting in (BLOCK, POLICY):
                    parts = self._at_target(setting) or []
                    relaxed = self._relaxed(setting, parts)
                    if relaxed != parts and self._mark.matches(setting.name, setting.form(parts)):
                        with suppress(Denied, Invalid):
                            self._put(setting, relaxed)
                            self._to_restore.append((setting, parts))
            return bool(self._to_restore)

    def _restore(self) -> None:
        """Undo `_relax`, except for settings that have been overwritten since."""
        for setting, parts in reversed(self._to_restore or []):
            if setting.form(self._at_target(setting) or []) == setting.form(self._relaxed(setting, parts)):
                with self._reporting(setting.name):
                    self._put(setting, parts)

    # --- one setting

    def _sync(self, setting: Setting) -> None:
        """Make a setting equal to the source's, and report what stays different."""
        wanted, actual = self._at_source(setting), self._at_target(setting)
        if wanted is None or actual is None:
            return
        title = settings.TITLES.get(setting.name, setting.name)
        if setting.form(wanted) == setting.form(actual):
            self._change(setting, wanted)
        elif not self._ours:
            self._report.not_copied(f"{title}: {self._not_ours}")
        elif not self._mark.matches(setting.name, setting.form(actual)):
            self._report.not_copied(f"{title}: {self._into} has a setting of its own, which is kept")
        else:
            self._change(
                setting,
                self._grantable(setting, wanted, lambda why: self._report.not_copied(f"{title}: {why}")),
            )

    @property
    def _not_ours(self) -> str:
        return f"{self._into} holds other objects, so its settings stay as they are"

    def _grantable(self, setting: Setting, parts: Parts, report: Callable[[str], None]) -> Parts:
        """The parts without those that would, or might, give somebody more access than at the source."""
        kept = parts
        if setting is ACL:
            kept = settings.usable_grants(parts)
            for grant in sorted(set(parts) - set(kept)):
                report(grant)
        if setting is POLICY:
            kept = [part for part in parts if denies(part) or settings.is_for_everybody(part)]
            if kept != parts:
                report("what it allows to named principals, whose names may mean others here")
        only_denies = [part for part in kept if setting is POLICY and denies(part)]
        if setting in (ACL, POLICY) and not self._may_grant and only_denies != kept:
            report("what it allows, because not all that restricts access could be copied")
            return only_denies
        return kept

    def _change(self, setting: Setting, parts: Parts) -> None:
        """Write a setting if IMPORT-3 allows it, and report the parts that the target refuses."""
        actual = self._at_target(setting)
        if actual is None or not self._ours:
            return
        refused = self._refused.setdefault(setting.name, set())
        parts = self._accepted(setting, parts)
        with self._reporting(setting.name):
            if setting.form(parts) == setting.form(actual):
                self._mark.record(setting.name, setting.form(actual))
                self._write_mark()
            elif self._mark.matches(setting.name, setting.form(actual)):
                try:
                    self._put(setting, parts)
                except Invalid:
                    if setting not in (POLICY, LIFECYCLE, CORS, TAGS):
                        raise
                    self._put_singly(setting, parts, refused)

    def _accepted(self, setting: Setting, parts: Parts) -> Parts:
        """Drop the parts that the target has refused. If one of them is a Deny, drop every Allow, too (IMPORT-2)."""
        refused = self._refused[setting.name]
        lost = [part for part in parts if self._identity(setting, part) in refused]
        lost_deny = setting is POLICY and any(map(denies, lost))
        return [part for part in parts if part not in lost and (not lost_deny or denies(part))]

    def _identity(self, setting: Setting, part: Json) -> str:
        return setting.form(self._relaxed(POLICY, [part]) if setting is POLICY else [part])[0]

    def _put_singly(self, setting: Setting, parts: Parts, refused: set[str]) -> None:
        """Add the parts one by one, to find those that the target refuses."""
        accepted: Parts = []
        for part in sorted(parts, key=lambda item: setting is POLICY and not denies(item)):
            if part in self._accepted(setting, parts):
                try:
                    self._put(setting, [*accepted, part])
                    accepted.append(part)
                except Invalid as error:
                    refused.add(self._identity(setting, part))
                    name = next((part[field] for field in ("ID", "Sid", "Key") if part.get(field)), None)
                    self._report.not_copied(
                        f"{setting.name}: {name or f'number {parts.index(part) + 1}'}: {error}"
                    )
        if not accepted:
            self._put(setting, [])

    def _put(self, setting: Setting, parts: Parts) -> None:
        """Write a setting. Meanwhile the mark has its old and new digests, so that an interrupted run can resume."""
        self._mark.record(setting.name, setting.form(self._at_target(setting) or []), setting.form(parts))
        self._write_mark()
        try:
            self._send(setting, parts)
        except (Denied, Invalid):
            self._mark.record(setting.name, setting.form(self._at_target(setting) or []))
            self._write_mark()
            raise
        self._actual[setting.name] = parts
        self._mark.record(setting.name, setting.form(parts))
        self._write_mark(may_relax=False)  # the new policy may refuse it

    def _send(self, setting: Setting, parts: Parts, *, may_relax: bool = True) -> None:
        """Send a setting to the target. The mark is added to the tags if it fits."""
        text = self._mark.text if setting is TAGS and len(parts) < MAX_TAGS else ""
        if text:
            parts = [*parts, {"Key": TAG, "Value": text}]
        if self._dry:
            return
        operation, arguments = setting.remover, {"Bucket": self._into}
        if parts or not operation:
            operation, arguments = f"put_{setting.operation}", arguments | setting.arguments(parts)
        if may_relax:
            self._target.ask(operation, **arguments)
        else:
            self._target.call(operation, arguments)
        if setting is TAGS:
            self._stored_mark = text

    def _at_source(self, setting: Setting) -> Parts | None:
        """The source's setting, adapted to the target, and cached for this pass."""
        if setting.name not in self._wanted:
            self._wanted[setting.name] = None
            with self._reporting(setting.name):
                parts, answer = setting.read(self._source, self._bucket)
                if setting is POLICY:
                    parts = settings.renamed(parts, self._bucket, self._into)
                if setting is LIFECYCLE:
                    parts = settings.usable_rules(
                        parts, answer, lambda why: self._report.not_copied(f"lifecycle: {why}")
                    )
                self._wanted[setting.name] = parts
        return self._wanted[setting.name]

    def _at_target(self, setting: Setting) -> Parts | None:
        if setting.name not in self._actual:
            parts: Parts | None = None
            with self._reporting(setting.name):
                parts, answer = setting.read(self._target, self._into) if self._exists else ([], {})
                if setting is TAGS:
                    self._stored_mark = next(
                        (tag["Value"] for tag in answer.get("TagSet", ()) if tag["Key"] == TAG), ""
                    )
            self._actual[setting.name] = parts
        return self._actual[setting.name]

    def _read_target(self, operation: str) -> Json:
        return self._target.find(operation, self._into) if self._exists else {}

    @contextmanager
    def _reporting(self, name: str) -> Iterator[None]:
        """Report an error as the reason why a setting was not copied, unless a store does not answer."""
        try:
            yield
        except Unavailable:
            raise
        except AtollError as error:
            self._report.not_copied(f"{settings.TITLES.get(name, name)}: {error}")
