"""Gives a bucket the settings of its source, in an order that never opens more than the source does.

`before` the objects come versioning, object lock and what restricts access. `after` them comes what grants access, expires
or locks, and last the policy. A policy or public access block may refuse the import's own requests. It is then eased until
the pass ends, in a way that gives nothing to anybody outside the bucket's tenant.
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
from tools.importing.plan import is_there, owner_of
from tools.importing.report import Report
from tools.importing.settings import (
    ACL,
    BLOCK,
    CORS,
    ENFORCED,
    IN_FORCE,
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
TAGS_MOST = 50


class Prepared(NamedTuple):
    """How the keys of a bucket are copied in one pass."""

    exists: bool
    """False only in a dry run."""
    versions: bool
    locks: bool
    acls: bool
    """Whether ACLs have an effect at the source."""
    opens: bool
    """Whether access may be granted (IMPORT-2)."""
    retains: bool
    encrypts: bool


class Setup:
    """The settings of one bucket, pass after pass. The methods raise AtollError if the bucket cannot be used, or a store
    does not answer."""

    def __init__(
        self, source: Place, target: Place, bucket: str, into: str, report: Report, *, dry: bool = False
    ) -> None:
        """`dry`: only report, as if the target took all that it is given."""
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
        self._found: dict[str, Parts | None] = {}
        """The settings of the source and of the target in this pass; None for one that cannot be read."""
        self._tagged = ""
        """The mark as the target has it."""
        self._eased: list[tuple[Setting, Parts]] | None = None
        self._easing = threading.RLock()
        self._opens = self._locks = False
        self._status = self._due_status = ""
        self._writers = 0
        self._switching = threading.Condition()

    @contextmanager
    def passing(self) -> Iterator[None]:
        """The time of one pass. At its end, also after an error, all that was eased is in force again."""
        self._wanted, self._found, self._eased = {}, {}, None
        self._target.when_denied = self._ease
        try:
            yield
        finally:
            self._target.when_denied = lambda: False
            with self._trying("versioning"):
                self._set_status(self._due_status or self._status)
            self._tighten()

    def before(self, versions: bool | None) -> Prepared:
        """Create the bucket if it is missing, and set what the objects need. `versions`: whether to copy old versions;
        None: if the source has ever kept them."""
        versioning = self._source.find("get_bucket_versioning", self._bucket)
        locks = "ObjectLockConfiguration" in self._source.find("get_object_lock_configuration", self._bucket)
        status = versioning.get("Status", "")
        self._claim(listable=bool(status))
        for extra in settings.versioning_extras(versioning):
            self._report.left(f"versioning: Atoll does not have {extra}")
        if not status and self._here("get_bucket_versioning").get("Status"):
            self._report.left(f"versioning: {self._into} keeps versions, and the source does not")
        versions = bool(status) if versions is None else versions
        versions = versions and self._keep_versions(status or ENABLED)
        self._locks = locks and self._keep_locks(versions)
        if self._first:
            self._look_at_others()
            for setting in (TAGS, CORS, LIFECYCLE, ACL):
                self._wants(setting)  # reports at once what Atoll does not have
        self._opens = self._restrict()
        server = versioning.get("ResponseMetadata", {}).get("HTTPHeaders", {}).get("server")
        if server == "AmazonS3" and not {"IgnorePublicAcls", "RestrictPublicBuckets"} <= set(
            self._wants(BLOCK) or ()
        ):
            self._report.warn(
                "the public access block of an AWS account is not copied, so public ACLs and policies take effect here;"
                " if the account has one, give the source bucket its own, too"
            )
        self._first = False
        acls = self._wants(OWNERSHIP) != [ENFORCED]
        retains = self._locks and bool(self._has(RETENTION))
        return Prepared(
            self._exists, versions, self._locks, acls, self._opens, retains, self._is_set_here("encryption")
        )

    def after(self) -> None:
        """Set all other settings. Call it after a pass over all objects, which a default retention would lock."""
        if not self._dry:  # the objects may have taken days
            self._wanted, self._found = {}, {}
            self._has(TAGS)
            self._mark.read(self._tagged)
            self._opens = self._restrict()
        retention = [RETENTION] if self._locks or self._has(RETENTION) else []
        blocked = [SSE_C] if self._wants(SSE_C) or SSE_C.name in self._mark.left else []
        for setting in (TAGS, CORS, WEBSITE, LIFECYCLE, *retention, *blocked, ACL, OWNERSHIP):
            self._follow(setting)
        with self._trying("versioning"):
            self._set_status(self._due_status or self._status)
        self._follow(POLICY)
        if None not in (self._has(POLICY), self._wants(POLICY)):
            self._follow(BLOCK)

    # --- the bucket and its mark

    def _claim(self, *, listable: bool) -> None:
        """Create the bucket if it is missing, and find out whether its settings are the import's to set (IMPORT-3)."""
        self._exists = is_there(self._target, self._into)
        if not self._exists:
            self._ours, self._mark.left = True, {}
            if not self._dry:
                self._target.ask("create_bucket", Bucket=self._into)
                self._exists = True
        self._has(TAGS)
        if self._mark.read(self._tagged):
            self._ours = True
        elif self._ours is None:
            self._ours = holds_only_copies(
                self._source, self._target, self._bucket, self._into, versions=listable
            )
        self._write_mark()

    def _write_mark(self, *, eases: bool = True) -> None:
        """Store the mark if it has changed. Without room for it or the right to, the next run looks at the objects."""
        tags = self._has(TAGS)
        if self._ours and tags is not None and len(tags) < TAGS_MOST and self._tagged != self._mark.text:
            with suppress(Denied):
                self._send(TAGS, tags, eases=eases)

    # --- versions and locks

    def _keep_versions(self, status: str) -> bool:
        """Make the target keep versions, and have this status when the pass ends. Returns whether it keeps them."""
        self._status = self._here("get_bucket_versioning").get("Status", "")
        if self._ours:
            self._due_status = status
            self._set_status(self._status if self._status == status else ENABLED)
        elif self._status != ENABLED:
            self._report.left(
                f"old versions: {self._into} keeps none; `atoll bucket versioning {self._into} --enable` changes that"
            )
            return False
        elif status == SUSPENDED:
            self._report.left(f"suspended versioning: {self._not_ours}")
        return True

    def _set_status(self, status: str) -> None:
        if status != self._status and not self._dry:
            told = {"Status": status}
            self._target.ask("put_bucket_versioning", Bucket=self._into, VersioningConfiguration=told)
        self._status = status

    @contextmanager
    def writing(self, null: bool) -> Iterator[None]:
        """The time in which one version is stored. If the source is suspended, the target is so while null versions are
        stored, which then replace each other as at the source, and is enabled for all others."""
        status = SUSPENDED if null and self._due_status == SUSPENDED else ENABLED
        if self._due_status != SUSPENDED:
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

    def _keep_locks(self, versions: bool) -> bool:
        """Switch object lock on if that is possible. Returns whether the target has it."""
        if "ObjectLockConfiguration" in self._here("get_object_lock_configuration"):
            return True
        if self._ours and versions:
            self._send(RETENTION, [])
            return True
        self._report.left(f"retention and legal holds: {self._into} has no object lock")
        return False

    # --- settings that are never set

    def _look_at_others(self) -> None:
        """Report each of `settings.OTHERS` that only the source has."""
        for name, operation in settings.OTHERS.items():
            self._others.add(name)
            with self._trying(name), suppress(Invalid):  # some stores refuse what they do not know with 400
                if not settings.is_set(self._source.find(operation, self._bucket)):
                    self._others.remove(name)
                elif not self._is_set_here(name):
                    remedy = settings.REMEDIES.get(name, "Atoll does not have that")
                    self._report.left(f"{name}: {remedy.format(self._into)}")

    def _is_set_here(self, name: str) -> bool:
        with suppress(Denied):
            return settings.is_set(self._here(settings.OTHERS[name]))
        return False

    # --- access

    def _restrict(self) -> bool:
        """Put in force what restricts access at the source. Returns whether all of it is (IMPORT-2)."""
        block, ownership, policy = (self._wants(setting) for setting in (BLOCK, OWNERSHIP, POLICY))
        has_block, has_policy = self._has(BLOCK), self._has(POLICY)
        switches = {name for name in block or () if name in IN_FORCE}
        if has_block is not None and not switches <= set(has_block):
            self._change(BLOCK, sorted(switches | set(has_block)))
        if ownership == [ENFORCED]:
            self._change(ACL, [])
        if ownership is not None:
            self._change(OWNERSHIP, ownership)
        if policy is not None and has_policy is not None:
            still = [one for one in has_policy if POLICY.form([one])[0] in POLICY.form(policy)]
            if len(still) < len(has_policy) or not self._denies_all(policy):
                lenient = self._lenient(POLICY, [one for one in policy if denies(one)])
                self._change(POLICY, lenient + [one for one in still if not denies(one)])
        return (
            None not in (block, ownership, policy)
            and "requester pays" not in self._others  # it shuts out requests without a signature
            and switches <= set(self._has(BLOCK) or ())
            and (ownership != [ENFORCED] or self._has(OWNERSHIP) == ownership)
            and self._denies_all(policy or [])
            # The names that a Deny spares may mean others here.
            and not any(denies(one) and "NotPrincipal" in one for one in policy or ())
        )

    def _denies_all(self, policy: Parts) -> bool:
        """Whether the target's policy has each Deny of this one, eased or not."""
        wanted, has = (
            set(POLICY.form(self._lenient(POLICY, [one for one in parts if denies(one)])))
            for parts in (policy, self._has(POLICY) or [])
        )
        return wanted <= has

    def _lenient(self, setting: Setting, parts: Parts) -> Parts:
        """A policy or public access block that does not refuse the bucket's own tenant."""
        if setting is BLOCK:
            return [name for name in parts if name in IN_FORCE]
        return [settings.sparing(one, self._tenant) if denies(one) else one for one in parts]

    @cached_property
    def _tenant(self) -> str:
        return owner_of(self._target)

    def _ease(self) -> bool:
        """Ease the policy and the public access block if they are the import's. Returns whether it has in this pass."""
        with self._easing:
            if self._eased is None and self._ours and not self._dry:
                self._eased = []
                for setting in (BLOCK, POLICY):
                    parts = self._has(setting) or []
                    lenient = self._lenient(setting, parts)
                    if lenient != parts and self._mark.covers(setting.name, setting.form(parts)):
                        with suppress(Denied, Invalid):
                            self._put(setting, lenient)
                            self._eased.append((setting, parts))
            return bool(self._eased)

    def _tighten(self) -> None:
        """Undo `_ease`, unless the setting has been set anew."""
        for setting, parts in reversed(self._eased or []):
            if setting.form(self._has(setting) or []) == setting.form(self._lenient(setting, parts)):
                with self._trying(setting.name):
                    self._put(setting, parts)

    # --- one setting

    def _follow(self, setting: Setting) -> None:
        """Make a setting equal to the source's, and report what stays different."""
        wanted, has = self._wants(setting), self._has(setting)
        if wanted is None or has is None:
            return
        title = settings.TITLES.get(setting.name, setting.name)
        if setting.form(wanted) == setting.form(has):
            self._change(setting, wanted)
        elif not self._ours:
            self._report.left(f"{title}: {self._not_ours}")
        elif not self._mark.covers(setting.name, setting.form(has)):
            self._report.left(f"{title}: {self._into} has a setting of its own, which is kept")
        else:
            self._change(
                setting, self._grantable(setting, wanted, lambda why: self._report.left(f"{title}: {why}"))
            )

    @property
    def _not_ours(self) -> str:
        return f"{self._into} holds other objects, so its settings stay as they are"

    def _grantable(self, setting: Setting, parts: Parts, left: Callable[[str], None]) -> Parts:
        """The parts without those that would, or might, give somebody more access than at the source."""
        kept = parts
        if setting is ACL:
            kept = settings.usable_grants(parts)
            for grant in sorted(set(parts) - set(kept)):
                left(grant)
        if setting is POLICY:
            kept = [one for one in parts if denies(one) or settings.is_for_everybody(one)]
            if kept != parts:
                left("what it allows to named principals, whose names may mean others here")
        closed = [one for one in kept if setting is POLICY and denies(one)]
        if setting in (ACL, POLICY) and not self._opens and closed != kept:
            left("what it allows, because not all that restricts access could be copied")
            return closed
        return kept

    def _change(self, setting: Setting, parts: Parts) -> None:
        """Give a setting these parts if it is the import's to set. Those that the target refuses are reported."""
        has = self._has(setting)
        if has is None or not self._ours:
            return
        refused = self._refused.setdefault(setting.name, set())
        parts = self._accepted(setting, parts)
        with self._trying(setting.name):
            if setting.form(parts) == setting.form(has):
                self._mark.note(setting.name, setting.form(has))
                self._write_mark()
            elif self._mark.covers(setting.name, setting.form(has)):
                try:
                    self._put(setting, parts)
                except Invalid:
                    if setting not in (POLICY, LIFECYCLE, CORS, TAGS):
                        raise
                    self._put_singly(setting, parts, refused)

    def _accepted(self, setting: Setting, parts: Parts) -> Parts:
        """The parts without those that the target has refused. If that is a Deny, nothing is allowed (IMPORT-2)."""
        refused = self._refused[setting.name]
        lost = [part for part in parts if self._identity(setting, part) in refused]
        closed = setting is POLICY and any(map(denies, lost))
        return [part for part in parts if part not in lost and (not closed or denies(part))]

    def _identity(self, setting: Setting, part: Json) -> str:
        return setting.form(self._lenient(POLICY, [part]) if setting is POLICY else [part])[0]

    def _put_singly(self, setting: Setting, parts: Parts, refused: set[str]) -> None:
        """Add the parts one by one, to find those that the target refuses."""
        taken: Parts = []
        for part in sorted(parts, key=lambda one: setting is POLICY and not denies(one)):
            if part in self._accepted(setting, parts):
                try:
                    self._put(setting, [*taken, part])
                    taken.append(part)
                except Invalid as error:
                    refused.add(self._identity(setting, part))
                    name = next((part[field] for field in ("ID", "Sid", "Key") if part.get(field)), None)
                    self._report.left(f"{setting.name}: {name or f'number {parts.index(part) + 1}'}: {error}")
        if not taken:
            self._put(setting, [])

    def _put(self, setting: Setting, parts: Parts) -> None:
        """Write a setting. The mark names both its old and its new value meanwhile, so that a later run can go on."""
        self._mark.note(setting.name, setting.form(self._has(setting) or []), setting.form(parts))
        self._write_mark()
        try:
            self._send(setting, parts)
        except (Denied, Invalid):
            self._mark.note(setting.name, setting.form(self._has(setting) or []))
            self._write_mark()
            raise
        self._found[setting.name] = parts
        self._mark.note(setting.name, setting.form(parts))
        self._write_mark(eases=False)  # the new policy may refuse it

    def _send(self, setting: Setting, parts: Parts, *, eases: bool = True) -> None:
        """Write a setting at the target; the tags with the mark if there is room."""
        text = self._mark.text if setting is TAGS and len(parts) < TAGS_MOST else ""
        if text:
            parts = [*parts, {"Key": TAG, "Value": text}]
        if self._dry:
            return
        operation, arguments = setting.remover, {"Bucket": self._into}
        if parts or not operation:
            operation, arguments = f"put_{setting.operation}", arguments | setting.arguments(parts)
        if eases:
            self._target.ask(operation, **arguments)
        else:
            self._target.call(operation, arguments)
        if setting is TAGS:
            self._tagged = text

    def _wants(self, setting: Setting) -> Parts | None:
        """The source's setting in this pass, as it would be written for the target."""
        if setting.name not in self._wanted:
            self._wanted[setting.name] = None
            with self._trying(setting.name):
                parts, answer = setting.read(self._source, self._bucket)
                if setting is POLICY:
                    parts = settings.renamed(parts, self._bucket, self._into)
                if setting is LIFECYCLE:
                    parts = settings.usable_rules(
                        parts, answer, lambda why: self._report.left(f"lifecycle: {why}")
                    )
                self._wanted[setting.name] = parts
        return self._wanted[setting.name]

    def _has(self, setting: Setting) -> Parts | None:
        """The target's setting in this pass."""
        if setting.name not in self._found:
            parts: Parts | None = None
            with self._trying(setting.name):
                parts, answer = setting.read(self._target, self._into) if self._exists else ([], {})
                if setting is TAGS:
                    self._tagged = next(
                        (one["Value"] for one in answer.get("TagSet", ()) if one["Key"] == TAG), ""
                    )
            self._found[setting.name] = parts
        return self._found[setting.name]

    def _here(self, operation: str) -> Json:
        return self._target.find(operation, self._into) if self._exists else {}

    @contextmanager
    def _trying(self, name: str) -> Iterator[None]:
        """Report an error as the reason why a setting was not copied, unless a store does not answer."""
        try:
            yield
        except Unavailable:
            raise
        except AtollError as error:
            self._report.left(f"{settings.TITLES.get(name, name)}: {error}")
