"""The texts that a restore prints for its caveats, its questions and its preview.

A **caveat** is a reason why the backup may lack something. The texts use these terms of the manual:

- The **target** is the folder or S3 bucket where a backup is stored.
- A recovery **kit** is a file with the addresses and keys of a cluster's backups. A restore reads one of those backups, and
  compares it with the others.
- `atoll setup` is the command that creates a cluster, also from a backup. A **drill** is a rehearsal of that.

The templates have these placeholders:

    {when[i]}, {at[i]}    the caveat's times, as a date or as the option `--at TIME`
    {files}               a number of files, such as "3 files"
    {names}               all of the caveat's names, which are buckets unless a comment says otherwise
    {address}             its first name, if that is a backup's address; {quoted_address} is the same for a shell
    {second_address}      its second name
    {buckets}             the names after the first, with their number
    {read_options}        the options with which a command reads the backup at {address}
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from tools.clikit.output import count_text, size_text
from tools.restoring.caveats import Caveat, CaveatKind
from tools.restoring.decisions import MAX_NAMED, Preview, Question, Risks
from tools.restoring.formatting import at_option, human_time, join_names

MAX_LISTED = 100
# Files "fit" if they are all of one time, and so are consistent with one another.
_STILL_COPYING = (
    "the backup was still copying changes of {names}, so files that belong together, as in a repository of restic,"
    " may not fit; "
)
# Only a full restore brings accounts and settings, so the user must start over from the other backup, with `atoll setup
# --backup ADDRESS` or `atoll backup restore --from ADDRESS`. That run then lists the buckets that the other backup lacks.
_RESTORE_AGAIN = (
    "restore everything from that address into empty disks (--backup for setup, else --from), which names the buckets"
    " that are then left to restore"
)
_CAVEAT_TEMPLATES = {
    CaveatKind.NEVER_COMPLETE: "the first copy was never completed, so the backup may lack anything",
    CaveatKind.PRUNED: (
        "that time is longer ago than the backup keeps: what was replaced or deleted before {when[0]}, may be missing"
    ),
    CaveatKind.AFTER_LAST_CLAIM: (
        "that time is after the one up to which the backup is complete; changes in between may be missing"
    ),
    CaveatKind.LONG_AFTER_CLAIM: "the backup was interrupted after {when[0]}; changes since then may be missing",
    CaveatKind.INTERRUPTED: (
        "the backup was interrupted or behind from {when[0]}, to {when[1]}, so changes in between may be missing;"
        " the state before is {at[0]}"
    ),
    # These buckets were excluded from the backup then, so its files of them are out of date.
    CaveatKind.NOT_COPIED: "on {when[0]} the backup did not copy {names}; what it has of that is from another time",
    # {names} is a phrase, such as "the encrypted bucket photos".
    CaveatKind.LEFT_OUT: "the backup leaves out {names}",
    # In the next two, the user picks a backup with --from in `atoll backup restore`, or with --backup in `atoll setup`.
    CaveatKind.OTHER_IN_FUTURE: (
        "{address} is read, but {second_address} is dated {when[0]}, in the future, so it is uncertain which is newer."
        " Check this machine's clock; to choose, give --from ADDRESS --identity KIT, or to setup --backup ADDRESS"
    ),
    CaveatKind.OTHER_WRITER: (
        "{address} is read, but another cluster wrote {second_address}, which may have changes that the first never got;"
        " to choose, give --from ADDRESS --identity KIT, or to setup --backup ADDRESS"
    ),
    CaveatKind.OTHER_HAS_REQUESTED_FILES: (
        "the backup at {address} has later changes or further files, which are left out. To get them, repeat this with"
        " `{read_options}`"
    ),
    CaveatKind.OTHER_NOT_COMPARED: (
        "the backup at {address} may have further deleted files: the two differ, and have too many files to compare them"
        " all. Name a smaller folder, or repeat this with `{read_options}`. One run for each backup is enough"
    ),
    # A restore of one bucket only adds and replaces. So files that the other backup shows as deleted stay in the cluster.
    CaveatKind.OTHER_HAS_FILES_IN_BUCKETS: (
        "the backup at {address} has later changes or further files, which are left out, in {buckets}. Revoked ACLs of"
        " files may apply again. To get those changes, run for each: `atoll backup restore BUCKET {read_options}`."
        " That brings no links or shares, and leaves the files that were deleted meanwhile"
    ),
    # According to the other backup, the settings of these buckets changed after the state that is restored.
    CaveatKind.OTHER_HAS_SETTINGS: (
        "by the backup at {address}, settings were changed later, or the bucket was removed, for {buckets}. So a policy or"
        " ACL may allow access that was revoked; check `atoll bucket policy BUCKET`. To get the later settings: "
        + _RESTORE_AGAIN
    ),
    CaveatKind.OTHER_HAS_ACCOUNTS: (
        "the backup at {address} has later changes of accounts, so revoked keys, links and passwords may work again, and"
        " new ones are missing. Revoke them anew, or get those accounts: " + _RESTORE_AGAIN
    ),
    # A restore with --at lists the access that was revoked after that time, as far as its own backup knows. A dry run
    # from the other backup lists the rest.
    CaveatKind.OTHER_HAS_REVOKED: (
        "the backup at {address} has later changes of accounts or policies than the one that is read, so more revoked"
        " access may work again than is named here."
        " `atoll backup restore --dry-run --from {quoted_address} --identity KIT`, with the same --at, names it"
    ),
    CaveatKind.OTHER_UNKNOWN: (
        "the backup at {address} cannot be read, and may have buckets, newer files or revocations that the one that is"
        " read does not copy. Once it is mounted or reachable, `atoll backup ls --from {quoted_address} --identity KIT`"
        " lists its buckets; restore those by name, with the same options"
    ),
    # A drill writes a kit of its own, which does not list the real cluster's other backups.
    CaveatKind.OTHERS_UNNAMED: (
        "this backup copies only some buckets, and the kit of a drill names no other; `atoll backup ls --from KIT`, with"
        " the real kit, shows where the rest is"
    ),
    # The unreadable backup may record that access keys were revoked, which the backup in use does not know.
    CaveatKind.OTHER_UNREADABLE: (
        "the backup at {address} cannot be read. Unless you have only moved it, it may have newer files, and keys that it"
        " shows as revoked may work again. To have it compared, mount it, or give a kit with its credentials"
    ),
    CaveatKind.DELETIONS_LEFT_OUT: "you may have meant other deletions than the latest, of {files}; they are not undone",
    CaveatKind.ROLLED_BACK: "the target has gone back to an earlier state: this cluster had written it up to {when[0]}",
    # {names} is the backup's state: "copying", "late" or "failing".
    CaveatKind.NOT_CURRENT: "the backup is {names}, so the target may lack the newest state; see `atoll backup status`",
    # {names} are the names of the cluster's present backups.
    CaveatKind.SUPERSEDED: (
        "this cluster does not write to that place now, and its backup {names} is newer; `atoll backup list` says where"
    ),
    CaveatKind.LATE_DELETIONS: (
        "the backup has learned only just now of the deletion of {files}; run this again to get them, too"
    ),
    CaveatKind.NAME_IN_USE: "the name has another content now, so the deleted one is not restored",
    CaveatKind.INEXACT: _STILL_COPYING + "the last state in which everything fits is {at[0]}",
    CaveatKind.NEVER_EXACT: _STILL_COPYING + "no time is known at which everything fits",
    CaveatKind.DATED_IN_FUTURE: (
        "the backup is dated in the future; if this machine's clock is wrong, stop and set it first"
    ),
    CaveatKind.OUTRUN: (
        "files kept changing faster than they were copied; one that was renamed again and again since before"
        " {when[0]} may be only in an earlier state, which `atoll backup ls --at` shows"
    ),
    # The old cluster is still running. Its writes do not affect a restore with the suggested --at.
    CaveatKind.WRITTEN_DURING_RESTORE: (
        "the backup was written to during the restore, so files that were renamed meanwhile may be missing;"
        " a state that holds still is {at[0]}"
    ),
    # A move or rename is a deletion plus a write, and after {when[0]} the backup may have copied only the deletion. So
    # the restore brings back what was deleted since. It has listed those files before this warning.
    CaveatKind.BUCKETS_RECOVERED: (
        "buckets deleted after {when[0]} come back, as their files may only have been moved: {names}"
    ),
    CaveatKind.FILES_RECOVERED: (
        "{files} deleted or replaced after {when[0]} may only have been renamed, so the restore recovers what is"
        " named above: in its place, or with `(recovered TIME)` in its name"
    ),
    # Somebody may have deleted a secret and then shared its folder, and the backup may have copied only the share. In
    # these two, {names} describes links, shares, accounts and bucket policies.
    CaveatKind.GRANTS_WITHHELD: (
        "access that was granted or changed after {when[0]} is not restored, as it could show files that were"
        " deleted before; check the files, then grant it again: {names}"
    ),
    CaveatKind.GRANTS_KEPT: (
        "new or changed after {when[0]}, and so perhaps able to see files whose deletion was not copied: {names}"
    ),
}


def target_at_text(target_at_us: int) -> str:
    """Warn of --target-at, which reads a backup's files as they were at an earlier time, such as before an attack.

    The text cannot list what was revoked later, because the backup's later files are not to be trusted."""
    return (
        f"--target-at leaves out all changes after {human_time(target_at_us)}: later files are missing, and restored users,"
        " keys, links, policies and ACLs work again even if they were revoked later. Revoke those anew"
    )


def caveat_text(caveat: Caveat) -> str:
    address, second_address, *_ = (*caveat.names, "", "")
    quoted_address, buckets = shlex.quote(address), list(caveat.names[1:])
    return _CAVEAT_TEMPLATES[caveat.kind].format(
        address=address,
        quoted_address=quoted_address,
        second_address=second_address,
        buckets=f"{count_text(len(buckets), 'bucket')}: {join_names(buckets, MAX_LISTED)}",
        read_options=" ".join([f"--from {quoted_address} --identity KIT", *map(at_option, caveat.times_us)]),
        when=list(map(human_time, caveat.times_us)),
        at=list(map(at_option, caveat.times_us)),
        names=join_names(list(caveat.names), MAX_LISTED),
        files=count_text(caveat.files, "file"),
    )


def question_text(question: Question, risks: Risks) -> str:
    return {
        Question.DELETE: f"Delete {count_text(risks.deleted, 'object')}?",
        Question.REPLACE: f"Replace {count_text(risks.replaced, 'object')}?",
        Question.NEW_READERS: "Restore for the new readers?",
        Question.OLD_ACCESS: "Restore that access as it was?",
    }[question]


def preview_lines(preview: Preview, consequence: str, *, dry_run: bool) -> Iterator[str]:
    """`consequence` ends the sentence "N objects would be replaced"."""
    if dry_run or preview.replaced:
        versions = count_text(preview.restored, "version")
        yield f"{versions} would be restored ({size_text(preview.restored_bytes)}), {preview.already_there:,} there already"
    if preview.impossible and dry_run:
        yield f"{count_text(preview.impossible, 'version')} cannot be restored"
    if preview.replaced:
        yield f"{count_text(preview.replaced, 'object')} would be replaced{consequence}"
    if not dry_run:
        yield from (f"  {name}" for name in preview.replaced_names)
        if preview.replaced > MAX_NAMED:
            yield f"  and {preview.replaced - MAX_NAMED:,} more; --dry-run lists all"
