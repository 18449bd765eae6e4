"""Reads and writes the settings of a bucket at the target. `setup` decides which, and in what order."""

import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cached_property

from atoll.errors import AtollError, Conflict, Denied, Invalid, Unavailable
from tools.importing import settings
from tools.importing.checkpoints import BEGUN, TAG_PREFIX
from tools.importing.marks import TAG, Mark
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
    TAGS,
    Parts,
    Setting,
    denies,
)

MAX_TAGS = 50


@contextmanager
def reporting(report: Report, name: str) -> Iterator[None]:
    """Report an error as the reason why a setting was not copied, unless a store does not answer."""
    try:
        yield
    except Unavailable:
        raise
    except AtollError as error:
        report.not_copied(f"{settings.TITLES.get(name, name)}: {error}")


class TargetBucket:
    """Changes a setting only if the mark allows it, and keeps the mark up to date (IMPORT-3). With `dry`, writes nothing."""

    def __init__(self, place: Place, name: str, mark: Mark, report: Report, *, dry: bool) -> None:
        self.name = name
        self.mark = mark
        self.exists = False
        self.is_ours: bool | None = None
        """Whether the import may change the bucket's settings; None until `create_or_adopt` has decided."""
        self.checkpoints: dict[str, str] = {}
        """Their tags, as they were last read or written, even if a client has removed them since."""
        self._was_imported = False
        """Whether the bucket had a checkpoint when this pass began."""
        self._place = place
        self._report = report
        self._dry = dry
        self._cache: dict[str, Parts | None] = {}
        self._stored_mark = ""
        """The mark's tag, as it was last read or written."""
        self._refused: dict[str, set[str]] = defaultdict(set)
        """By setting, the `_identity` of each part that the target has refused."""
        self._to_restore: list[tuple[Setting, Parts]] | None = None
        """The former values of relaxed settings; None until this pass has tried to relax them."""
        self._relax_lock = threading.RLock()

    def create_or_adopt(self, holds_only_copies: Callable[[], bool], *, encrypted: bool) -> None:
        """Create the bucket if it is missing, and decide whether the import may change its settings."""
        self.exists = bucket_exists(self._place, self.name)
        if not self.exists:
            self.is_ours = True
            self.mark.digests, self.checkpoints = {}, {}
            if not self._dry:
                self._place.ask("create_bucket", Bucket=self.name)
                self.exists = True
                if encrypted:
                    self._encrypt_or_remove()
            elif encrypted:
                self._report.warn("it is encrypted, so it is copied only if this cluster has a master key")
        if self.load_mark():
            self.is_ours = True
        elif self.is_ours is None:
            self.is_ours = holds_only_copies()

    def _encrypt_or_remove(self) -> None:
        """Encrypt the new bucket. It must not stay plain, because the next run would take that for the user's choice."""
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
        try:
            if not settings.is_set(self.find("get_bucket_encryption")):
                self._place.ask(
                    "put_bucket_encryption", Bucket=self.name, ServerSideEncryptionConfiguration=rules
                )
        except BaseException as error:
            self._place.clean_up("delete_bucket", Bucket=self.name)
            if not isinstance(error, Denied | Invalid):
                raise
            raise Conflict(
                "nothing was copied, because the source is encrypted. Give the cluster a master key, or accept plain "
                f"storage with `atoll mb {self.name}`, and import again. {error}"
            ) from error

    def begin(self, name: str, first_checkpoint: Callable[[], str]) -> None:
        """Store the mark, and the tag `name` if it is missing."""
        if name not in self.checkpoints:
            self.store_checkpoint(name, first_checkpoint())
        self._was_imported = any(text != BEGUN for text in self.checkpoints.values())
        self._write_mark()

    # --- reading

    def find(self, operation: str) -> Json:
        return self._place.find(operation, self.name) if self.exists else {}

    def read(self, setting: Setting) -> Parts | None:
        """Read a setting, once until `clear_cache`. If that fails, report it and return None."""
        if setting.name not in self._cache:
            parts: Parts | None = None
            with reporting(self._report, setting.name):
                parts, answer = setting.read(self._place, self.name) if self.exists else ([], {})
                if setting is TAGS:
                    tags = {tag["Key"]: tag["Value"] for tag in answer.get("TagSet", ())}
                    self._stored_mark = tags.get(TAG, "")
                    found = {name: tags[name] for name in tags if name.startswith(TAG_PREFIX)}
                    self.checkpoints = self.checkpoints | found
            self._cache[setting.name] = parts
        return self._cache[setting.name]

    def clear_cache(self) -> None:
        self._cache = {}

    def load_mark(self) -> bool:
        """Load `mark` from the bucket's tags. Return False if they have no mark of this source."""
        self.read(TAGS)
        return self.mark.read(self._stored_mark)

    # --- writing

    def change(self, setting: Setting, parts: Parts) -> None:
        """Write a setting if IMPORT-3 allows it, and report the parts that the target refuses."""
        actual = self.read(setting)
        if actual is None or not self.is_ours:
            return
        parts = self._without_refused(setting, parts)
        if self._was_imported:
            parts = self._no_wider(setting, parts, actual)
        with reporting(self._report, setting.name):
            if setting.form(parts) == setting.form(actual):
                self.mark.record(setting.name, setting.form(actual))
                self._write_mark()
            elif self.mark.matches(setting.name, setting.form(actual)):
                try:
                    self._put(setting, parts)
                except Invalid:
                    if setting not in (POLICY, LIFECYCLE, CORS, TAGS):
                        raise
                    self._put_singly(setting, parts)

    def _no_wider(self, setting: Setting, parts: Parts, actual: Parts) -> Parts:
        """`parts` without the grants that `actual` lacks, and with the restrictions that it has (IMPORT-11)."""
        if setting is POLICY:
            present, wanted = ({self._identity(POLICY, part) for part in side} for side in (actual, parts))
            kept = [part for part in parts if denies(part) or self._identity(POLICY, part) in present]
            kept += [part for part in actual if denies(part) and self._identity(POLICY, part) not in wanted]
        elif setting is ACL:
            kept = settings.usable_grants([grant for grant in parts if grant in actual])
        elif setting is BLOCK:
            kept = sorted({*parts, *actual})
        else:
            kept = actual if setting is OWNERSHIP and actual == [ENFORCED] else parts
        if setting.form(kept) != setting.form(parts):
            title = settings.TITLES.get(setting.name, setting.name)
            self._report.not_copied(f"{title}: what would give more access to {self.name} than there is now")
        return kept

    def store_checkpoint(self, name: str, text: str) -> None:
        self.clear_cache()  # clients may have changed the tags during the pass
        tags = self.read(TAGS)
        self.checkpoints = self.checkpoints | {name: text}
        if tags is not None:
            with reporting(
                self._report, "the tag by which a later import tells deleted objects from new ones"
            ):
                self.send(TAGS, tags)
        self.clear_cache()

    def _without_refused(self, setting: Setting, parts: Parts) -> Parts:
        """Drop the parts that the target has refused. If one of them is a Deny, drop every Allow, too (IMPORT-2)."""
        refused = [part for part in parts if self._identity(setting, part) in self._refused[setting.name]]
        kept = [part for part in parts if part not in refused]
        if setting is POLICY and any(denies(part) for part in refused):
            return [part for part in kept if denies(part)]
        return kept

    def _identity(self, setting: Setting, part: Json) -> str:
        """The normal form of a part, which is the same for a Deny and its relaxed variant."""
        parts = self.relaxed(POLICY, [part]) if setting is POLICY else [part]
        return setting.form(parts)[0]

    def _put_singly(self, setting: Setting, parts: Parts) -> None:
        """Add the parts one by one, to find those that the target refuses. A policy's Deny statements go first."""
        ordered = sorted(parts, key=denies, reverse=True) if setting is POLICY else parts
        accepted: Parts = []
        for part in ordered:
            if part not in self._without_refused(setting, parts):
                continue
            try:
                self._put(setting, [*accepted, part])
                accepted.append(part)
            except Invalid as error:
                self._refused[setting.name].add(self._identity(setting, part))
                name = (
                    part.get("ID") or part.get("Sid") or part.get("Key") or f"number {parts.index(part) + 1}"
                )
                self._report.not_copied(f"{setting.name}: {name}: {error}")
        if not accepted:
            self._put(setting, [])

    def _put(self, setting: Setting, parts: Parts) -> None:
        """Write a setting. Meanwhile the mark has its old and new digests, so that an interrupted run can resume."""
        self.mark.record(setting.name, self._present_form(setting), setting.form(parts))
        self._write_mark()
        try:
            self.send(setting, parts)
        except Denied, Invalid:
            self.mark.record(setting.name, self._present_form(setting))
            self._write_mark()
            raise
        self._cache[setting.name] = parts
        self.mark.record(setting.name, setting.form(parts))
        self._write_mark(may_relax=False)  # the new policy may refuse it

    def _present_form(self, setting: Setting) -> list[str]:
        return setting.form(self.read(setting) or [])

    def _write_mark(self, *, may_relax: bool = True) -> None:
        """Store the mark if it has changed. If that is impossible, the next run falls back on `holds_only_copies`."""
        tags = self.read(TAGS)
        if self.is_ours and tags is not None and len(tags) < MAX_TAGS and self._stored_mark != self.mark.text:
            with suppress(Denied):
                self.send(TAGS, tags, may_relax=may_relax)

    def send(self, setting: Setting, parts: Parts, *, may_relax: bool = True) -> None:
        """Send a setting, without checking or changing the mark. Tags include the checkpoints, and the mark if it fits."""
        if self._dry:
            return
        mark = ""
        if setting is TAGS:
            parts = [*parts, *({"Key": name, "Value": text} for name, text in self.checkpoints.items())]
            if len(parts) < MAX_TAGS and (mark := self.mark.text if self.is_ours else self._stored_mark):
                parts.append({"Key": TAG, "Value": mark})
        arguments = {"Bucket": self.name}
        if setting.remover and not parts:
            operation = setting.remover
        else:
            operation = f"put_{setting.operation}"
            arguments |= setting.arguments(parts)
        if may_relax:
            self._place.ask(operation, **arguments)
        else:
            self._place.call(operation, arguments)
        if setting is TAGS:
            self._stored_mark = mark

    def send_versioning(self, status: str) -> None:
        if not self._dry:
            self._place.ask(
                "put_bucket_versioning", Bucket=self.name, VersioningConfiguration={"Status": status}
            )

    # --- settings that deny the import's own requests

    def relaxed(self, setting: Setting, parts: Parts) -> Parts:
        """The policy or public access block, changed so that it does not deny the bucket's own tenant."""
        if setting is BLOCK:
            return [name for name in parts if name in DENYING_FLAGS]
        return [settings.exempting(part, self._tenant) if denies(part) else part for part in parts]

    @cached_property
    def _tenant(self) -> str:
        return owner_of(self._place)

    @contextmanager
    def relaxing_when_denied(self) -> Iterator[None]:
        """Relax the settings as soon as the target denies a request. Call `restore` afterwards."""
        self._to_restore = None
        self._place.when_denied = self._relax
        try:
            yield
        finally:
            self._place.when_denied = lambda: False

    def _relax(self) -> bool:
        """Relax the policy and public access block, if the import wrote them. Return whether this pass relaxed any."""
        with self._relax_lock:
            if self._to_restore is None and self.is_ours and not self._dry:
                self._to_restore = []
                for setting in (BLOCK, POLICY):
                    parts = self.read(setting) or []
                    relaxed = self.relaxed(setting, parts)
                    if relaxed != parts and self.mark.matches(setting.name, setting.form(parts)):
                        with suppress(Denied, Invalid):
                            self._put(setting, relaxed)
                            self._to_restore.append((setting, parts))
            return bool(self._to_restore)

    def restore(self) -> None:
        """Undo `_relax`, except for settings that have been overwritten since."""
        for setting, parts in reversed(self._to_restore or []):
            if self._present_form(setting) == setting.form(self.relaxed(setting, parts)):
                with reporting(self._report, setting.name):
                    self._put(setting, parts)
