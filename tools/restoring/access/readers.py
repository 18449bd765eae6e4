"""Tells the user who can read the files that a restore brings back, and warns of readers who are new.

A reader is **new** if the restore would show them files that they could not read before, or that were later closed to them.
A restore must ask before it gives anybody such access (CATALOG-3). Access comes from a bucket's **settings**, which include
its tenant (owner), policy and ACL, and from **links**: public links and shares of a file or folder.

The cluster works out the readers, from the backup's settings and links.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from atoll.client.methods.restoring import Reader
from atoll.client.sync import Client
from atoll.errors import Conflict, Invalid, NotFound
from peer.services.backup.target.names import ACCOUNTS, BUCKETS, folder_of
from peer.services.backup.target.records import VersionDescription
from tools.restoring.access.bucket_rules import allows_more
from tools.restoring.access.object_acls import RevokedAcls
from tools.restoring.base_command import print_notes
from tools.restoring.formatting import join_names
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.bucket_states import last_settings_if_changed, settings_at_deletion
from tools.restoring.sending.entries import entry_of

MAX_LINKS = 999
"""At most this many links are looked up in the backup. Further ones count as new readers."""
MAX_NAMED_READERS = 50


def report_readers(plan: RestorePlan, client: Client, acls: RevokedAcls) -> bool:
    """Print who can read each destination, and return whether any reader is new.

    `acls` has collected the single objects whose own ACL would make them public again. Raise Conflict if the files would go
    to another tenant whom the user has not named with --tenant."""
    has_new_readers = False
    for part in plan.parts:
        readers = _readers_of_destination(plan, part, client)
        if readers and not plan.is_full_restore:
            destination = f"{part.scope.destination}/{part.scope.destination_name}"
            print_notes([f"{destination} can be read by {_join_readers(readers)}"])
        all_readers = [*readers, *_readers_by_other_settings(plan, part, client)]
        if new := [reader for reader in all_readers if reader.is_new]:
            print_notes(
                [f"warning: this may show files of {part.scope} to new readers: {_join_readers(new)}"]
            )
            has_new_readers = True
    if names := acls.suspected:
        print_notes(
            [f"warning: this may show files to new readers: the public, by the former ACL of {names}"]
        )
    return has_new_readers or bool(names)


def _join_readers(readers: Sequence[Reader]) -> str:
    return join_names(list(dict.fromkeys(reader.who for reader in readers)), MAX_NAMED_READERS)


def _readers_of_destination(plan: RestorePlan, part: Part, client: Client) -> Sequence[Reader]:
    if not plan.is_full_restore:
        return _query_readers(plan, part, client, part.settings, links_at_us=plan.at_us)
    # In a full restore, the bucket exists only if an earlier run has created it. A conflict with an existing bucket must
    # not stop the other buckets, and is reported when that bucket is sent.
    with suppress(NotFound, Conflict):
        client.bucket(part.scope.bucket)
        return _query_readers(plan, part, client, part.settings, links_at_us=plan.at_us)
    return ()


def _readers_by_other_settings(plan: RestorePlan, part: Part, client: Client) -> Iterator[Reader]:
    """Yield the destination's readers again, marked as new if the bucket's settings of another time shut them out.

    A bucket was public on Monday, made private on Tuesday, and removed on Wednesday. The user restores Monday's state. By
    Monday's settings, the public is no new reader. By the bucket's last settings, it is."""
    restored = part.settings
    if part.tenant_doubt and not (
        plan.is_full_restore or plan.tenant
    ):  # giving --tenant is the user's consent
        yield Reader(f"the users of its tenant at that time, although {part.tenant_doubt}", is_new=True)
    # The user gave --at, or --undelete has found deletions.
    restores_earlier_state = plan.at_us or part.undeleted
    if plan.is_full_restore or not restores_earlier_state or not isinstance(restored, VersionDescription):
        return
    for other, links_at_us in _other_settings(plan, part, restored):
        if other.state.get("tenant") != restored.state.get("tenant"):
            # The bucket changed its owner in between.
            user_named_tenant = bool(plan.tenant)  # giving --tenant is the user's consent
            yield Reader("the users of another tenant than at that time", is_new=not user_named_tenant)
        else:
            yield from _query_readers(plan, part, client, other, links_at_us)
        # The cluster sees the destination as it is now, without the policy and ACL that the restore may yet give it.
        if allows_more(restored.state, than=other.state) and _restores_policy_and_acl(part, client):
            yield Reader("those whom its policy or ACL allows, such as the public", is_new=True)


def _other_settings(
    plan: RestorePlan, part: Part, restored: VersionDescription
) -> list[tuple[VersionDescription, int]]:
    """Return the settings to compare with, besides the restored ones. Each comes with the time whose links go with it."""
    settings_history = plan.bucket_states(part.scope.bucket)
    others = list[tuple[VersionDescription, int]]()
    if undone_deletions := part.undeleted:
        # --undelete brings back files that were deleted. What counts is who could read them just before that.
        others += settings_at_deletion(settings_history, undone_deletions)
    if last := last_settings_if_changed(settings_history, restored):
        # This comparison is only about the settings, so the links stay those of --at. If the user gave no --at, they are
        # those of the time when the last settings were made.
        others.append((last.description, plan.at_us or last.from_us))
    return others


def _restores_policy_and_acl(part: Part, client: Client) -> bool:
    """Return whether the bucket gets the backup's policy and ACL. That needs a new bucket with the original name."""
    assert isinstance(part.settings, VersionDescription)
    if part.scope.into:
        return False
    # The step "bucket-done" applies them. A dry one answers "missing" if it has work to do, and not for a bucket that
    # already existed and keeps its own settings.
    (answer,) = client.restore_step("bucket-done", [entry_of(part.settings)], dry=True, note={"into": ""})
    return answer.outcome == "missing"


def _query_readers(
    plan: RestorePlan, part: Part, client: Client, settings: object, links_at_us: int | None
) -> Sequence[Reader]:
    """Ask the cluster who can read the destination. It marks as new those who could not read the original files, given the
    bucket's `settings` and the backup's links at `links_at_us` (None: the newest)."""
    scope = part.scope
    state = settings.state if isinstance(settings, VersionDescription) else {}
    bucket = {"area": BUCKETS, "key": scope.bucket, "state": state}
    note = {"into": scope.into, "prefix": scope.destination_name, "source": scope.name, "tenant": plan.tenant}
    try:
        (answer,) = client.restore_step("readers", [bucket], dry=True, note=note)
        # That answer names the links that reach the destination. Ask again with the backup's copies of those links, so
        # that the cluster can see which of them already reached the original files.
        if links := list(_links_in_backup(plan, answer.readers, links_at_us)):
            (answer,) = client.restore_step("readers", [bucket, *links], dry=True, note=note)
    except Invalid as error:
        if error.code == "NoSuchBucket":  # the restore will fail, too, and say what to do
            return ()
        raise
    return answer.readers


def _links_in_backup(
    plan: RestorePlan, readers: Sequence[Reader], at_us: int | None
) -> Iterator[dict[str, Any]]:
    """Yield an entry for each link that one of `readers` uses, if the backup has that link at `at_us`."""
    for key in sorted({reader.link for reader in readers if reader.link})[:MAX_LINKS]:
        records = plan.source.folder(folder_of(ACCOUNTS, key.encode())).at(at_us)
        yield from (
            entry_of(link)
            for link in plan.source.read_records(records)
            if isinstance(link, VersionDescription)
        )
