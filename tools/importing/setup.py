"""Copies a bucket's settings, in an order that never grants more access than the source does.

`before` runs before the objects are copied, and sets versioning, object lock and restrictions. `after` sets what grants
access, expires or locks, with the policy last. If a policy or public access block denies the import's own requests, it
is *relaxed* until the pass ends, but only for the bucket's tenant.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from atoll.errors import Denied, Invalid
from tools.importing import settings
from tools.importing.checkpoints import BEGUN, NEVER, Checkpoint, tag_name
from tools.importing.histories import histories
from tools.importing.marks import Mark, holds_copies, holds_only_copies
from tools.importing.places import FORBIDDEN, Json, Place
from tools.importing.plan import first_key, server_of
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
from tools.importing.target_bucket import TargetBucket, reporting

ENABLED, SUSPENDED = "Enabled", "Suspended"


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
    checkpoints: dict[str, str]
    annotations: bool
    """Whether the source's versions may have annotations."""


class _Access(NamedTuple):
    """The source's settings that can restrict access; None for one that cannot be read."""

    block: Parts | None
    ownership: Parts | None
    policy: Parts | None

    @property
    def denying_flags(self) -> set[str]:
        return {name for name in self.block or () if name in DENYING_FLAGS}


class Versioning:
    """Switches the versioning of the bucket at the target. Thread-safe only in `writing`."""

    def __init__(self, target: TargetBucket, report: Report) -> None:
        self._target = target
        self._report = report
        self._status = ""
        self._final_status = ""
        """The status that the bucket gets at the end of a pass; "" to leave it as it is."""
        self._writers = 0
        self._switching = threading.Condition()

    def enable(self, final_status: str) -> bool:
        """Turn versioning on, unless it has `final_status` already. Return whether the target keeps versions."""
        name = self._target.name
        self._status = self._target.find("get_bucket_versioning").get("Status", "")
        if self._target.is_ours:
            self._final_status = final_status
            if self._status != final_status:
                self._switch(ENABLED)
        elif self._status != ENABLED:
            self._report.not_copied(
                f"old versions: {name} keeps none; `atoll bucket versioning {name} --enable` changes that"
            )
            return False
        elif final_status == SUSPENDED:
            self._report.not_copied(f"suspended versioning: {_not_ours(name)}")
        return True

    def finish(self) -> None:
        if self._final_status:
            with reporting(self._report, "versioning"):
                self._switch(self._final_status)

    @contextmanager
    def writing(self, null: bool) -> Iterator[None]:
        """Wrap the write of one version. If the source has suspended versioning, suspend it at the target for null
        versions, so that they replace each other as at the source, and enable it for all others."""
        if self._final_status != SUSPENDED:
            yield
            return
        status = SUSPENDED if null else ENABLED
        with self._switching:
            self._switching.wait_for(lambda: self._status == status or not self._writers)
            self._switch(status)
            self._writers += 1
        try:
            yield
        finally:
            with self._switching:
                self._writers -= 1
                self._switching.notify_all()

    def _switch(self, status: str) -> None:
        if status != self._status:
            self._target.send_versioning(status)
            self._status = status


class Setup:
    """Syncs the settings of one bucket. Methods raise only if the bucket is unusable, or a store does not answer."""

    def __init__(
        self, source: Place, target: Place, bucket: str, into: str, report: Report, *, dry: bool = False
    ) -> None:
        """With `dry`, only report, and assume that the target would accept every setting."""
        self._source = source
        self._target_store = target
        self._bucket = bucket
        self._into = into
        self._report = report
        self._dry = dry
        self._target = TargetBucket(target, into, Mark.new(source.urls[0], bucket), report, dry=dry)
        self.versioning = Versioning(self._target, report)
        self._source_cache: dict[str, Parts | None] = {}
        self._is_first_pass = True
        self._is_aws = False
        self._others: set[str] = set()
        """Those of `settings.OTHERS` that the source has, or may have."""

    @contextmanager
    def during_pass(self) -> Iterator[None]:
        """Wrap one pass. On exit, even after an error, restore the settings that were relaxed."""
        self._clear_caches()
        try:
            with self._target.relaxing_when_denied():
                yield
        finally:
            self.versioning.finish()
            self._target.restore()

    def before(self, versions: bool | None) -> Prepared:
        """Create and prepare the bucket. `versions`: whether to copy old versions; None follows the source's versioning."""
        versioning = self._find_for_versions("get_bucket_versioning", "versioning", versions)
        lock = self._find_for_versions("get_object_lock_configuration", "object lock", versions)
        source_locks = "ObjectLockConfiguration" in (lock or {})
        status = (versioning or {}).get("Status", "")
        self._target.create_or_adopt(
            lambda: holds_only_copies(
                self._source, self._target_store, self._bucket, self._into, versions=bool(status)
            ),
            encrypted=self._is_encrypted(),
        )
        self._target.begin(tag_name(self._bucket, ""), lambda: self._first_checkpoint(versions=bool(status)))
        for extra in settings.versioning_extras(versioning or {}):
            self._report.not_copied(f"versioning: Atoll does not have {extra}")
        if versioning is not None and not status and self._target.find("get_bucket_versioning").get("Status"):
            self._report.not_copied(f"versioning: {self._into} keeps versions, and the source does not")
        wants_versions = bool(status) if versions is None else versions
        keeps_versions = wants_versions and self.versioning.enable(status or ENABLED)
        locks = source_locks and self._enable_locks(keeps_versions)
        if self._is_first_pass:
            self._others = self._report_others()
            for setting in (TAGS, CORS, LIFECYCLE, ACL):
                self._read_source(setting)  # reports unsupported parts early
        self._is_aws = server_of(versioning or first_key(self._source, self._bucket)) == "AmazonS3"
        may_grant = self._restrict()
        self._is_first_pass = False
        return Prepared(
            exists=self._target.exists,
            versions=keeps_versions,
            locks=locks,
            acls=self._read_source(OWNERSHIP) != [ENFORCED],
            may_grant=may_grant,
            default_retention=locks and bool(self._target.read(RETENTION)),
            encrypts=self._is_set_at_target("encryption"),
            checkpoints=self._target.checkpoints,
            annotations=self._is_aws,
        )

    def after(self, prepared: Prepared) -> None:
        """Copy the remaining settings. Call it only after all objects are copied, or a default retention would lock them."""
        may_grant = prepared.may_grant
        if not self._dry:  # read the settings again: copying the objects may have taken days
            self._clear_caches()
            self._target.load_mark()
            may_grant = self._restrict()
        in_order = [TAGS, CORS, WEBSITE, LIFECYCLE]
        if prepared.locks or self._target.read(RETENTION):
            in_order.append(RETENTION)
        if self._read_source(SSE_C) or SSE_C.name in self._target.mark.digests:
            in_order.append(SSE_C)
        for setting in (*in_order, ACL, OWNERSHIP):
            self._sync(setting, may_grant)
        self.versioning.finish()
        self._sync(POLICY, may_grant)
        if self._target.read(POLICY) is not None and self._read_source(POLICY) is not None:
            self._sync(BLOCK, may_grant)

    def store_checkpoint(self, name: str, text: str) -> None:
        self._target.store_checkpoint(name, text)

    def _find_for_versions(self, operation: str, title: str, versions: bool | None) -> Json | None:
        """Read a setting without which old versions cannot be copied faithfully. None if the key may not read it, and
        the user wants only the latest versions."""
        try:
            return self._source.find(operation, self._bucket)
        except Denied as error:
            if error.code not in FORBIDDEN:
                raise
            if versions is not False:
                advice = "allow that to the key, or copy only the current objects with --latest"
                raise Denied(f"{error}; {advice}", code=error.code) from error
            self._report.not_copied(f"{title}: {error}")
            return None

    def _first_checkpoint(self, *, versions: bool) -> str:
        """If an earlier import has left no checkpoint, it may have copied all that the source has now (IMPORT-11)."""
        if not self._target.exists or not (
            self._target.load_mark()
            or holds_copies(self._source, self._target_store, self._bucket, self._into, versions=versions)
        ):
            return BEGUN
        self._report.warn(
            f"no tag of {self._into} tells how far its earlier import came, so what it lacks now counts as deleted; "
            f"to copy everything, import into a new bucket, as in `atoll import {self._bucket} NEW --from ...`"
        )
        listed = histories(self._source, self._bucket, "", versions=versions)
        newest = max((version.modified for _, history in listed for version in history), default=NEVER)
        return Checkpoint(newest, versions=True, missed=()).text

    def _is_encrypted(self) -> bool:
        with suppress(Denied, Invalid):  # `_report_others` tells of that
            return settings.is_set(self._source.find("get_bucket_encryption", self._bucket))
        return False

    def _enable_locks(self, keeps_versions: bool) -> bool:
        """Switch object lock on if that is possible. Returns whether the target has it."""
        if "ObjectLockConfiguration" in self._target.find("get_object_lock_configuration"):
            return True
        if self._target.is_ours and keeps_versions:
            self._target.send(RETENTION, [])
            return True
        self._report.not_copied(f"retention and legal holds: {self._into} has no object lock")
        return False

    # --- settings that are never set

    def _report_others(self) -> set[str]:
        """Report each of `settings.OTHERS` that only the source has. Return those that it has, or that cannot be read."""
        others = set(settings.OTHERS)
        for name, operation in settings.OTHERS.items():
            # Some stores answer unknown operations with 400.
            with reporting(self._report, name), suppress(Invalid):
                if not settings.is_set(self._source.find(operation, self._bucket)):
                    others.remove(name)
                elif not self._is_set_at_target(name):
                    remedy = settings.REMEDIES.get(name, "Atoll does not have that")
                    self._report.not_copied(f"{name}: {remedy.format(self._into)}")
        return others

    def _is_set_at_target(self, name: str) -> bool:
        if name == "encryption" and not self._target.exists:  # a dry run
            return self._is_encrypted()
        with suppress(Denied):
            return settings.is_set(self._target.find(settings.OTHERS[name]))
        return False

    # --- access

    def _restrict(self) -> bool:
        """Apply the source's access restrictions. Return whether all of them are in force (IMPORT-2)."""
        access = _Access(self._read_source(BLOCK), self._read_source(OWNERSHIP), self._read_source(POLICY))
        old_block = self._target.read(BLOCK)
        old_policy = self._target.read(POLICY)
        if old_block is not None and not access.denying_flags.issubset(old_block):
            self._target.change(BLOCK, sorted(access.denying_flags.union(old_block)))
        if access.ownership == [ENFORCED]:
            self._target.change(ACL, [])
        if access.ownership is not None:
            self._target.change(OWNERSHIP, access.ownership)
        if access.policy is not None and old_policy is not None:
            self._restrict_policy(access.policy, old_policy)
        return self._is_in_force(access)

    def _restrict_policy(self, policy: Parts, old_policy: Parts) -> None:
        """Give the target every Deny of `policy`, and keep only those of its old statements that `policy` has, too."""
        wanted = POLICY.form(policy)
        kept = [part for part in old_policy if POLICY.form([part])[0] in wanted]
        if len(kept) < len(old_policy) or not self._has_all_denies(policy):
            allows = [part for part in kept if not denies(part)]
            self._target.change(POLICY, self._relaxed_denies(policy) + allows)

    def _is_in_force(self, access: _Access) -> bool:
        if access.block is None or access.ownership is None or access.policy is None:
            return False
        if "requester pays" in self._others:  # it denies anonymous requests
            return False
        if self._is_aws and access.denying_flags != set(DENYING_FLAGS):
            return False  # the account may have a public access block, which S3 does not show
        if not access.denying_flags.issubset(self._target.read(BLOCK) or ()):
            return False
        if access.ownership == [ENFORCED] and self._target.read(OWNERSHIP) != [ENFORCED]:
            return False
        # The principals that a Deny exempts may be different people at the target.
        has_exemptions = any(denies(part) and "NotPrincipal" in part for part in access.policy)
        return self._has_all_denies(access.policy) and not has_exemptions

    def _has_all_denies(self, policy: Parts) -> bool:
        """Whether the target's policy has every Deny of `policy`, relaxed or not."""
        actual = self._target.read(POLICY) or []
        wanted = set(POLICY.form(self._relaxed_denies(policy)))
        return wanted.issubset(POLICY.form(self._relaxed_denies(actual)))

    def _relaxed_denies(self, policy: Parts) -> Parts:
        return self._target.relaxed(POLICY, [part for part in policy if denies(part)])

    # --- one setting

    def _sync(self, setting: Setting, may_grant: bool) -> None:
        """Make a setting equal to the source's, and report what stays different."""
        wanted = self._read_source(setting)
        actual = self._target.read(setting)
        if wanted is None or actual is None:
            return
        title = settings.TITLES.get(setting.name, setting.name)
        if setting.form(wanted) == setting.form(actual):
            self._target.change(setting, wanted)  # so that the mark records it
        elif not self._target.is_ours:
            self._report.not_copied(f"{title}: {_not_ours(self._into)}")
        elif not self._target.mark.matches(setting.name, setting.form(actual)):
            self._report.not_copied(f"{title}: {self._into} has a setting of its own, which is kept")
        else:
            parts, left_out = _grantable(setting, wanted, may_grant)
            for what in left_out:
                self._report.not_copied(f"{title}: {what}")
            self._target.change(setting, parts)

    def _read_source(self, setting: Setting) -> Parts | None:
        """Read a setting, once until `_clear_caches`, and adapt it to the target. Report what that leaves out. If it
        cannot be read, report that and return None."""
        if setting.name not in self._source_cache:
            self._source_cache[setting.name] = None
            with reporting(self._report, setting.name):
                parts, answer = setting.read(self._source, self._bucket)
                if setting is POLICY:
                    parts = settings.renamed(parts, self._bucket, self._into)
                if setting is LIFECYCLE:
                    parts = settings.usable_rules(
                        parts, answer, lambda why: self._report.not_copied(f"lifecycle: {why}")
                    )
                self._source_cache[setting.name] = parts
        return self._source_cache[setting.name]

    def _clear_caches(self) -> None:
        self._source_cache = {}
        self._target.clear_cache()


def _grantable(setting: Setting, parts: Parts, may_grant: bool) -> tuple[Parts, list[str]]:
    """Drop the parts that would, or might, give somebody more access than at the source. Return the others, and
    descriptions of what was dropped."""
    left_out: list[str] = []
    if setting is ACL:
        kept = settings.usable_grants(parts)
        restrictions = []
        left_out += sorted(set(parts) - set(kept))
    elif setting is POLICY:
        kept = [part for part in parts if denies(part) or settings.is_for_everybody(part)]
        restrictions = [part for part in kept if denies(part)]
        if kept != parts:
            left_out.append("what it allows to named principals, whose names may mean others here")
    else:
        return parts, []
    if not may_grant and kept != restrictions:
        left_out.append("what it allows, because not all that restricts access could be copied")
        return restrictions, left_out
    return kept, left_out


def _not_ours(bucket: str) -> str:
    return f"{bucket} holds other objects, so its settings stay as they are"
