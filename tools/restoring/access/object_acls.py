"""Keeps a restore from making objects public again through their own ACLs.

A file was public on Monday. On Tuesday, its owner made it private, or replaced it with a private file. A restore of Monday's
state brings the file back without its public ACL. A full restore also does so if the file was deleted, as nobody has
asked for that very file.
"""

from collections.abc import Iterable, Mapping

from peer.services.backup.target.names import Record
from tools.clikit.progress import Steps
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.history import History
from tools.restoring.reading.key_versions import later_records
from tools.restoring.reading.later_files import deleted_records, untrusted_records
from tools.restoring.reading.source import Source
from tools.restoring.sending.entries import MAX_BATCH_RECORDS, Version

MAX_NAMED_FILES = 10
MOST_OPEN_ACL = "public-read-write"


class FirstNames:
    """Keeps the first few distinct names that are added, for a message."""

    def __init__(self) -> None:
        self._names: dict[str, None] = {}  # an ordered set
        self.has_more = False

    def add(self, name: str) -> None:
        self.has_more |= len(self._names) == MAX_NAMED_FILES and name not in self._names
        if not self.has_more:
            self._names[name] = None

    def __bool__(self) -> bool:
        return bool(self._names)

    def __str__(self) -> str:
        return ", ".join(self._names) + (" and more" if self.has_more else "")


class RevokedAcls:
    """The plan calls `check_key` for each key that it includes. Call `withhold` before anything is sent."""

    def __init__(self, plan: RestorePlan) -> None:
        self._plan, self._names = plan, FirstNames()
        self.suspected = FirstNames()
        """Public objects that would replace a newer one, whose ACL the backup may not have copied yet."""
        self._pending: list[tuple[Record, Record | None]] = []
        """Pairs (record to restore, later record or None if it was deleted), whose ACLs are read in batches."""

    def check_key(self, part: Part, history: History) -> None:
        # `--undelete` restores each deleted file as it was when it last existed. All others are restored as of `--at`.
        deletion = self._plan.undone_deletion(history, part)
        restored_us = deletion.existed_us if deletion else self._plan.at_us
        if restored_us is None:
            return  # the newest state is restored, so the backup has no later record
        if _keeps_acls(part):
            self._add(later_records(history, restored_us), self._plan.source)
            self._add_deleted(history, self._plan.source, target_at_us=None)

    def withhold(self, source: Source, steps: Steps) -> FirstNames:
        """Remove the revoked ACLs from the plan, and return the names of their objects. `source` has the later files."""
        plan = self._plan
        if (target_at_us := source.target_at_us) is not None:
            for part in filter(_keeps_acls, plan.parts):
                for history in plan.histories(part.scope, source):
                    self._add(untrusted_records(history, plan.at_us, target_at_us), source)
                    self._add_deleted(history, source, target_at_us)
                    steps.advance(1)
        self._compare_pending(source)
        return self._names

    def _add_deleted(self, history: History, source: Source, target_at_us: int | None) -> None:
        if self._plan.is_full_restore:
            records = deleted_records(history, self._plan.at_us, target_at_us)
            self._add(((record, None) for record in records), source)

    def _add(self, pairs: Iterable[tuple[Record, Record | None]], source: Source) -> None:
        for pair in pairs:
            self._pending.append(pair)
            if len(self._pending) == MAX_BATCH_RECORDS:
                self._compare_pending(source)

    def _compare_pending(self, source: Source) -> None:
        pairs, self._pending = self._pending, []
        restored_acls = map(_public_acl, source.read_states([restored for restored, _ in pairs]))
        # A later record needs to be read only if the restored one is public.
        public = [(*pair, acl) for pair, acl in zip(pairs, restored_acls, strict=True) if acl]
        later_states = iter(source.read_later_states([later for _, later, _ in public if later]))
        for restored, later, restored_acl in public:
            stayed_as_open = later and _public_acl(next(later_states)) in (restored_acl, MOST_OPEN_ACL)
            if not stayed_as_open:
                self._plan.overrides[restored] = {"acl": ""}
                self._names.add(source.names.label(restored.folder))


def _keeps_acls(part: Part) -> bool:
    """An object that gets another bucket or key is restored without its ACL."""
    return not part.scope.into and part.scope.new_name in ("", part.scope.name)


def version_is_public(version: Version) -> bool:
    """Return whether the version's own ACL will let others read it, once it is restored."""
    loses_acl = version.entry["elsewhere"]  # for example, because it gets another bucket or key
    return bool(_public_acl(version.description.state)) and not loses_acl


def _public_acl(state: Mapping[str, object]) -> str:
    """Return the ACL from a record's state if it gives others access, and "" otherwise."""
    acl = state.get("acl")
    return acl if isinstance(acl, str) and acl.startswith(("public-", "authenticated-")) else ""
