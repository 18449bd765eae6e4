"""Says who can read what a restore brings back, and who of them could not before (CATALOG-3)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from peer.backup.target.names import ACCOUNTS, BUCKETS, Record, folder_of
from peer.backup.target.records import VersionDescription
from peer.client.methods.restoring import Reader
from peer.client.sync import Client
from peer.errors import Conflict, Invalid, NotFound
from ring.levels import SERIALS_LEVEL
from tools.clikit.output import clean
from tools.clikit.session import note
from tools.restoring.formatting import label_of, listed
from tools.restoring.grants import allows_more, states_to_compare
from tools.restoring.history import History
from tools.restoring.key_versions import later_states
from tools.restoring.plan import Part, RestorePlan
from tools.restoring.sending import MAX_BATCH_RECORDS, Version, entry_of

MAX_LINKS = 999
"""The links that are looked up in the backup. Further ones count as new."""
MAX_NAMED = 50
MAX_FILES = 10


class Names:
    """The first few of many."""

    def __init__(self) -> None:
        self._names: dict[str, None] = {}
        self.is_full = False

    def add(self, name: str) -> None:
        self.is_full |= len(self._names) == MAX_FILES and name not in self._names
        if not self.is_full:
            self._names[name] = None

    def __bool__(self) -> bool:
        return bool(self._names)

    def __str__(self) -> str:
        return ", ".join(self._names) + " and more" * self.is_full


class RevokedAcls:
    """Finds the objects that come back with a public ACL which they have lost since."""

    def __init__(self, plan: RestorePlan) -> None:
        self._plan, self._names = plan, Names()
        self.note = self._names.add
        self._unread: list[tuple[Record, Record]] = []

    def add(self, part: Part, history: History) -> None:
        """Only records of keys that have changed since are read."""
        at_us = deletion.state_us if (deletion := self._plan.undone(history, part)) else self._plan.at_us
        keeps_acls = not part.scope.into and part.scope.below in ("", part.scope.name)
        for pair in later_states(history, at_us) if at_us is not None and keeps_acls else ():
            self._unread.append(pair)
            if len(self._unread) == MAX_BATCH_RECORDS:
                self.names()

    def names(self) -> Names:
        pairs, self._unread = [] if self._names.is_full else self._unread, []
        describe = self._plan.source.describe
        acls = zip(pairs, map(_acl_of, describe([then for then, _ in pairs])), strict=True)
        public = [(later, acl) for (_, later), acl in acls if acl]
        for (later, acl), last in zip(public, describe([later for later, _ in public]), strict=True):
            if _acl_of(last) not in (acl, "public-read-write"):
                self.note(label_of(later.folder))
        return self._names


def version_is_public(version: Version) -> bool:
    return bool(_acl_of(version.described)) and not version.entry["elsewhere"]


def _acl_of(described: object) -> str:
    """Empty if it allows nothing to others."""
    acl = described.state.get("acl", "") if isinstance(described, VersionDescription) else ""
    return str(acl) if acl.startswith(("public-", "authenticated-")) else ""


def tell_readers(plan: RestorePlan, client: Client, acls: RevokedAcls) -> bool:
    """Return whether there are new readers. Raises Conflict if the destination's tenant must be named."""
    is_wider = False
    for part in plan.parts:
        readers: Sequence[Reader] = ()
        if not plan.everything:
            readers = _readers(plan, part, client, part.bucket, plan.at_us)
        else:  # only a repeated run finds buckets; it reports those that do not fit, and goes on
            with suppress(NotFound, Conflict):
                client.bucket(part.scope.bucket)
                readers = _readers(plan, part, client, part.bucket, plan.at_us)
        place = f"{part.scope.destination}/{part.scope.below or part.scope.name}"
        if readers and not plan.everything:
            note(clean(f"{place} can be read by {_names(readers)}"))
        if new := [reader for reader in (*readers, *_at_other_times(plan, part, client)) if reader.is_new]:
            note(clean(f"warning: this may show files of {part.scope} to new readers: {_names(new)}"))
            is_wider = True
    if names := acls.names():
        note(clean(f"warning: this may show files to new readers: the public, by the former ACL of {names}"))
    return is_wider or bool(names)


def _at_other_times(plan: RestorePlan, part: Part, client: Client) -> Iterator[Reader]:
    """A reader is also new if it could not read the files when they were deleted, or by the bucket's last settings."""
    if (
        plan.everything
        or not isinstance(part.bucket, VersionDescription)
        or not (plan.at_us or part.undeleted)
    ):
        return
    states, restored = plan.states_of(part.scope.bucket), part.bucket.state
    for other, at_us in states_to_compare(states, part.bucket, part.undeleted, plan.at_us):
        if other.state.get("tenant") != restored.get("tenant"):
            yield Reader("the users of another tenant than at that time", is_new=not plan.tenant)
        else:
            yield from _readers(plan, part, client, other, at_us)
        if allows_more(restored, other.state) and _gets_its_rights(part, client):
            yield Reader("those whom its policy or ACL allows, such as the public", is_new=True)


def _gets_its_rights(part: Part, client: Client) -> bool:
    """A bucket that exists keeps its own, and a copy gets none."""
    assert isinstance(part.bucket, VersionDescription)
    if part.scope.into:
        return False
    (outcome,) = client.restore_step("bucket-done", [entry_of(part.bucket)], dry=True, note={"into": ""})
    return outcome.outcome == "missing"


def _names(readers: Sequence[Reader]) -> str:
    return listed(list(dict.fromkeys(reader.who for reader in readers)), MAX_NAMED)


def _readers(
    plan: RestorePlan, part: Part, client: Client, saved: object, at_us: int | None
) -> Sequence[Reader]:
    """Those of the destination, compared with the source's settings `saved` and its links at a time."""
    scope = part.scope
    state = saved.state if isinstance(saved, VersionDescription) else {}
    bucket = {"area": BUCKETS, "key": scope.bucket, "state": state}
    asked = {"into": scope.into, "prefix": scope.below or scope.name, "source": scope.name}
    asked["tenant"] = plan.tenant
    try:
        (outcome,) = client.restore_step("readers", [bucket], dry=True, note=asked)
        if links := list(_saved_links(plan, outcome.readers, at_us)):
            (outcome,) = client.restore_step("readers", [bucket, *links], dry=True, note=asked)
    except Invalid as error:
        if error.code in ("NoSuchBucket", "NoSuchPath"):  # the restore fails, too, and says what to do
            return ()
        # Only the level tells whether the peer may be older: a further request can reach another one.
        if error.code != "InvalidArgument" or client.ring().get("format_level", 0) >= SERIALS_LEVEL:
            raise
        return _at_older_peer(plan, part, client)
    return outcome.readers


def _saved_links(plan: RestorePlan, readers: Sequence[Reader], at_us: int | None) -> Iterator[dict[str, Any]]:
    for key in sorted({reader.link for reader in readers if reader.link})[:MAX_LINKS]:
        records = plan.source.folder(folder_of(ACCOUNTS, key.encode())).at(at_us)
        yield from (
            entry_of(read) for read in plan.source.describe(records) if isinstance(read, VersionDescription)
        )


def _at_older_peer(plan: RestorePlan, part: Part, client: Client) -> Sequence[Reader]:
    """Peers before 0.18.0 name no readers, and check the tenant only without --into."""
    tenants = {}
    for name in (part.scope.bucket, part.scope.destination):
        with suppress(NotFound):
            tenants[name] = client.bucket(name).tenant
    tenant = tenants.get(part.scope.destination)
    if plan.tenant or tenant not in (None, "operators", tenants.get(part.scope.bucket)):
        raise Conflict(
            "this peer's version cannot check a restore into another tenant; upgrade all peers first"
        )
    if plan.everything or (tenant is None and not part.scope.into):
        return ()
    return [Reader("people whom this peer's version cannot name", is_new=True)]
