"""Tells the user who can read the files that a restore brings back, and warns of readers who are new (CATALOG-3).

A reader is **new** if they can read the destination, but could not read the original files. The cluster works that out: the
restore sends it the bucket's settings and links from the backup, in a dry "readers" step. Public ACLs of single objects are
compared here, in `RevokedAcls`.
"""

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
from tools.restoring.formatting import join_names, key_label
from tools.restoring.grants import allows_more, states_to_compare
from tools.restoring.history import History
from tools.restoring.key_versions import later_records
from tools.restoring.plan import Part, RestorePlan
from tools.restoring.sending import MAX_BATCH_RECORDS, Version, entry_of

MAX_LINKS = 999
"""At most this many links are looked up in the backup. Further ones count as new readers."""
MAX_NAMED_READERS = 50
MAX_NAMED_FILES = 10


class FirstNames:
    """Keeps the first few distinct names that are added, for a message."""

    def __init__(self) -> None:
        self._names: dict[str, None] = {}
        self.has_more = False

    def add(self, name: str) -> None:
        self.has_more |= len(self._names) == MAX_NAMED_FILES and name not in self._names
        if not self.has_more:
            self._names[name] = None

    def __bool__(self) -> bool:
        return bool(self._names)

    def __str__(self) -> str:
        return ", ".join(self._names) + " and more" * self.has_more


class RevokedAcls:
    """Finds the objects that would be restored with a public ACL that was revoked after the restored time."""

    def __init__(self, plan: RestorePlan) -> None:
        self._plan, self._names = plan, FirstNames()
        self.add_name = self._names.add
        self._pending: list[tuple[Record, Record]] = []
        """Pairs of metadata files (the restored one, a later one) whose ACLs are still to be read and compared."""

    def check_key(self, part: Part, history: History) -> None:
        """Queue the key's versions if they have changed since the restored time. No other metadata is read."""
        at_us = (
            deletion.existed_us
            if (deletion := self._plan.undone_deletion(history, part))
            else self._plan.at_us
        )
        # A moved object loses its ACL.
        keeps_acls = not part.scope.into and part.scope.new_name in (
            "",
            part.scope.name,
        )
        for pair in later_records(history, at_us) if at_us is not None and keeps_acls else ():
            self._pending.append(pair)
            if len(self._pending) == MAX_BATCH_RECORDS:
                self.flush()

    def flush(self) -> FirstNames:
        """Compare the pending pairs, and return the names of all objects found so far."""
        pairs, self._pending = [] if self._names.has_more else self._pending, []
        describe = self._plan.source.describe
        acls = zip(pairs, map(_public_acl, describe([restored for restored, _ in pairs])), strict=True)
        public = [(later, acl) for (_, later), acl in acls if acl]
        for (later, acl), description in zip(public, describe([later for later, _ in public]), strict=True):
            if _public_acl(description) not in (acl, "public-read-write"):
                self.add_name(key_label(later.folder))
        return self._names


def version_is_public(version: Version) -> bool:
    """A version that is restored "elsewhere", under another bucket or key, loses its ACL."""
    return bool(_public_acl(version.description)) and not version.entry["elsewhere"]


def _public_acl(description: object) -> str:
    """Return the version's ACL if it gives others access, otherwise ""."""
    acl = description.state.get("acl", "") if isinstance(description, VersionDescription) else ""
    return str(acl) if acl.startswith(("public-", "authenticated-")) else ""


def tell_readers(plan: RestorePlan, client: Client, acls: RevokedAcls) -> bool:
    """Print who can read each destination, and return whether any reader is new.

    Raise Conflict if the files would go to another tenant whom the user has not named with --tenant."""
    has_new_readers = False
    for part in plan.parts:
        readers: Sequence[Reader] = ()
        if not plan.is_full_restore:
            readers = _query_readers(plan, part, client, part.bucket, plan.at_us)
        else:
            # Buckets exist only if the full restore is repeated. It reports conflicting ones later, and goes on.
            with suppress(NotFound, Conflict):
                client.bucket(part.scope.bucket)
                readers = _query_readers(plan, part, client, part.bucket, plan.at_us)
        destination = f"{part.scope.destination}/{part.scope.destination_name}"
        if readers and not plan.is_full_restore:
            note(clean(f"{destination} can be read by {_join_readers(readers)}"))
        if new := [
            reader for reader in (*readers, *_readers_by_other_settings(plan, part, client)) if reader.is_new
        ]:
            note(clean(f"warning: this may show files of {part.scope} to new readers: {_join_readers(new)}"))
            has_new_readers = True
    if names := acls.flush():
        note(clean(f"warning: this may show files to new readers: the public, by the former ACL of {names}"))
    return has_new_readers or bool(names)


def _readers_by_other_settings(plan: RestorePlan, part: Part, client: Client) -> Iterator[Reader]:
    """A reader is also new if they could not read the files when those were deleted, or under the bucket's last settings."""
    if (
        plan.is_full_restore
        or not isinstance(part.bucket, VersionDescription)
        or not (plan.at_us or part.undeleted)
    ):
        return
    states, restored = plan.bucket_states(part.scope.bucket), part.bucket.state
    for other, at_us in states_to_compare(states, part.bucket, part.undeleted, plan.at_us):
        if other.state.get("tenant") != restored.get("tenant"):
            yield Reader("the users of another tenant than at that time", is_new=not plan.tenant)
        else:
            yield from _query_readers(plan, part, client, other, at_us)
        if allows_more(restored, other.state) and _restores_bucket_rights(part, client):
            yield Reader("those whom its policy or ACL allows, such as the public", is_new=True)


def _restores_bucket_rights(part: Part, client: Client) -> bool:
    """Return whether the bucket gets the backup's policy and ACL. An existing bucket keeps its own, and a copy gets none."""
    assert isinstance(part.bucket, VersionDescription)
    if part.scope.into:
        return False
    (outcome,) = client.restore_step("bucket-done", [entry_of(part.bucket)], dry=True, note={"into": ""})
    return outcome.outcome == "missing"


def _join_readers(readers: Sequence[Reader]) -> str:
    return join_names(list(dict.fromkeys(reader.who for reader in readers)), MAX_NAMED_READERS)


def _query_readers(
    plan: RestorePlan, part: Part, client: Client, settings: object, at_us: int | None
) -> Sequence[Reader]:
    """Ask the cluster who can read the destination, and who of them could not under the backup's `settings` and its links
    at `at_us`."""
    scope = part.scope
    state = settings.state if isinstance(settings, VersionDescription) else {}
    bucket = {"area": BUCKETS, "key": scope.bucket, "state": state}
    query = {"into": scope.into, "prefix": scope.destination_name, "source": scope.name}
    query["tenant"] = plan.tenant
    try:
        (outcome,) = client.restore_step("readers", [bucket], dry=True, note=query)
        # The first answer names the links that reach the destination. One that the backup has, too, may not be new.
        if links := list(_links_in_backup(plan, outcome.readers, at_us)):
            (outcome,) = client.restore_step("readers", [bucket, *links], dry=True, note=query)
    except Invalid as error:
        if error.code in ("NoSuchBucket", "NoSuchPath"):  # the restore will fail, too, and say what to do
            return ()
        # Only the ring's format level tells whether the peer may be too old, as another request can reach another peer.
        if error.code != "InvalidArgument" or client.ring().get("format_level", 0) >= SERIALS_LEVEL:
            raise
        return _readers_at_older_peer(plan, part, client)
    return outcome.readers


def _links_in_backup(
    plan: RestorePlan, readers: Sequence[Reader], at_us: int | None
) -> Iterator[dict[str, Any]]:
    for key in sorted({reader.link for reader in readers if reader.link})[:MAX_LINKS]:
        records = plan.source.folder(folder_of(ACCOUNTS, key.encode())).at(at_us)
        yield from (
            entry_of(link) for link in plan.source.describe(records) if isinstance(link, VersionDescription)
        )


def _readers_at_older_peer(plan: RestorePlan, part: Part, client: Client) -> Sequence[Reader]:
    """Peers before 0.18.0 cannot name readers, and check the tenant only without --into. So this errs on the safe side."""
    tenants = {}
    for name in (part.scope.bucket, part.scope.destination):
        with suppress(NotFound):
            tenants[name] = client.bucket(name).tenant
    tenant = tenants.get(part.scope.destination)
    if plan.tenant or tenant not in (None, "operators", tenants.get(part.scope.bucket)):
        raise Conflict(
            "this peer's version cannot check a restore into another tenant; upgrade all peers first"
        )
    if plan.is_full_restore or (tenant is None and not part.scope.into):
        return ()
    return [Reader("people whom this peer's version cannot name", is_new=True)]
