"""Tells the user who can read the files that a restore brings back, and warns of readers who are new.

A reader is **new** if they can read the destination, but could not read the original files. A restore must ask before it
gives anybody such access (CATALOG-3). Access comes from a bucket's tenant (its owner), its policy and ACL, and from
**links**: public links and shares of a file or folder.

The cluster works out the readers. The restore sends it the bucket's settings and links from the backup in a **step**, a
request to the restore API, with parameters in its `note`. A `dry` step changes nothing. Only the public ACLs of single
objects are compared here, in `RevokedAcls`.

A plan has a `Part` for each bucket. A **full restore** brings all buckets and accounts into an empty cluster.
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
from tools.restoring.base_command import print_notes
from tools.restoring.bucket_states import settings_at_deletion
from tools.restoring.formatting import join_names, key_label
from tools.restoring.grants import allows_more, last_settings_if_changed
from tools.restoring.history import History
from tools.restoring.key_versions import later_records
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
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
        return ", ".join(self._names) + (" and more" if self.has_more else "")


class RevokedAcls:
    """Finds the objects that would be restored with a public ACL that was revoked after the restored time."""

    def __init__(self, plan: RestorePlan) -> None:
        self._plan, self._names = plan, FirstNames()
        self.add_name = self._names.add
        self._pending: list[tuple[Record, Record]] = []
        """Pairs of metadata files (the restored one, a later one) whose ACLs are still to be read and compared."""

    def check_key(self, part: Part, history: History) -> None:
        """Queue the key's versions if they have changed since the restored time. No other metadata is read."""
        # With --undelete, each file is restored from a time of its own, shortly before its deletion.
        deletion = self._plan.undone_deletion(history, part)
        restored_us = deletion.existed_us if deletion else self._plan.at_us
        is_moved = bool(part.scope.into) or part.scope.new_name not in ("", part.scope.name)
        if (
            restored_us is None or is_moved
        ):  # nothing is later than the newest state; a moved object loses its ACL
            return
        for pair in later_records(history, restored_us):
            self._pending.append(pair)
            if len(self._pending) == MAX_BATCH_RECORDS:
                self.flush()

    def flush(self) -> FirstNames:
        """Compare the pending pairs, and return the names of all objects found so far."""
        pairs, self._pending = self._pending, []
        if self._names.has_more:  # further names would not be shown
            pairs = []
        read_records = self._plan.source.read_records
        acls = zip(pairs, map(_public_acl, read_records([restored for restored, _ in pairs])), strict=True)
        public = [(later, acl) for (_, later), acl in acls if acl]
        for (later, acl), description in zip(
            public, read_records([later for later, _ in public]), strict=True
        ):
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


def report_readers(plan: RestorePlan, client: Client, acls: RevokedAcls) -> bool:
    """Print who can read each destination, and return whether any reader is new.

    Raise Conflict if the files would go to another tenant whom the user has not named with --tenant."""
    has_new_readers = False
    for part in plan.parts:
        readers = _readers_of_destination(plan, part, client)
        if readers and not plan.is_full_restore:
            destination = f"{part.scope.destination}/{part.scope.destination_name}"
            print_notes([f"{destination} can be read by {_join_readers(readers)}"])
        all_readers = [*readers, *_readers_excluded_later(plan, part, client)]
        if new := [reader for reader in all_readers if reader.is_new]:
            print_notes(
                [f"warning: this may show files of {part.scope} to new readers: {_join_readers(new)}"]
            )
            has_new_readers = True
    if names := acls.flush():
        print_notes(
            [f"warning: this may show files to new readers: the public, by the former ACL of {names}"]
        )
    return has_new_readers or bool(names)


def _readers_of_destination(plan: RestorePlan, part: Part, client: Client) -> Sequence[Reader]:
    if not plan.is_full_restore:
        return _query_readers(plan, part, client, part.settings, plan.at_us)
    # In a full restore, the bucket exists only if an earlier run has created it. A conflict with an existing bucket must
    # not stop the other buckets, and is reported when that bucket is sent.
    with suppress(NotFound, Conflict):
        client.bucket(part.scope.bucket)
        return _query_readers(plan, part, client, part.settings, plan.at_us)
    return ()


def _readers_excluded_later(plan: RestorePlan, part: Part, client: Client) -> Iterator[Reader]:
    """Yield the readers again, compared with further settings of the bucket than the restored ones.

    Somebody who could read the files under the restored settings is still new if they could not read them when they were
    deleted (with --undelete), or cannot under the bucket's last settings."""
    restored = part.settings
    is_earlier_state = plan.at_us or part.undeleted
    if plan.is_full_restore or not is_earlier_state or not isinstance(restored, VersionDescription):
        return
    states = plan.bucket_states(part.scope.bucket)
    # Each of these settings comes with the time from which to take the links.
    to_compare = list(settings_at_deletion(states, part.undeleted)) if part.undeleted else []
    if last := last_settings_if_changed(states, restored):
        to_compare.append((last.description, plan.at_us or last.from_us))
    for settings, links_at_us in to_compare:
        if settings.state.get("tenant") != restored.state.get("tenant"):
            user_named_tenant = bool(plan.tenant)  # --tenant is their consent
            yield Reader("the users of another tenant than at that time", is_new=not user_named_tenant)
        else:
            yield from _query_readers(plan, part, client, settings, links_at_us)
        if allows_more(restored.state, settings.state) and _restores_bucket_rights(part, client):
            yield Reader("those whom its policy or ACL allows, such as the public", is_new=True)


def _restores_bucket_rights(part: Part, client: Client) -> bool:
    """Return whether the bucket gets the backup's policy and ACL. An existing bucket keeps its own, and a copy gets none."""
    assert isinstance(part.settings, VersionDescription)
    if part.scope.into:
        return False
    # "bucket-done" is the step that applies them. Its dry run answers "missing" if it has yet to be done.
    (outcome,) = client.restore_step("bucket-done", [entry_of(part.settings)], dry=True, note={"into": ""})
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
        # That answer names the links that reach the destination. Ask again with the backup's copies of those links, so
        # that the cluster can see which of them already reached the original files.
        if links := list(_links_in_backup(plan, outcome.readers, at_us)):
            (outcome,) = client.restore_step("readers", [bucket, *links], dry=True, note=query)
    except Invalid as error:
        if error.code in ("NoSuchBucket", "NoSuchPath"):  # the restore will fail, too, and say what to do
            return ()
        # A peer before 0.18.0 rejects this step as an invalid argument. Asking for its version could reach another peer.
        # But once the cluster is at SERIALS_LEVEL, the format that came with 0.18.0, no peer is that old.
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
            entry_of(link)
            for link in plan.source.read_records(records)
            if isinstance(link, VersionDescription)
        )


def _readers_at_older_peer(plan: RestorePlan, part: Part, client: Client) -> Sequence[Reader]:
    """Peers before 0.18.0 cannot name readers, and check the tenant only without --into. So this errs on the safe side."""
    tenants = {}
    for name in (part.scope.bucket, part.scope.destination):
        with suppress(NotFound):
            tenants[name] = client.bucket(name).tenant
    tenant = tenants.get(part.scope.destination)
    # The tenant "operators" is that of the administrators, who run the restore, and not another user's.
    is_other_users_tenant = tenant not in (None, "operators", tenants.get(part.scope.bucket))
    if plan.tenant or is_other_users_tenant:
        raise Conflict(
            "this peer's version cannot check a restore into another tenant; upgrade all peers first"
        )
    if plan.is_full_restore or (tenant is None and not part.scope.into):
        return ()
    return [Reader("people whom this peer's version cannot name", is_new=True)]
