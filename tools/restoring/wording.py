"""The texts that a restore prints for its caveats, its questions and its preview.

In the texts, "that time" is the value of --at. A `Caveat` has a kind, which selects its template, and times, names and a
number of files, which fill the placeholders:

    {when[i]}, {at[i]}   one of its times, as a date or as the option `--at TIME`
    {files}              its number of files, such as "3 files"
    {read_options}       the options with which a command reads the backup at {address}

All other placeholders stand for its names; see `caveat_text`. A comment above a template tells the situation.
"""

import shlex
from collections.abc import Iterator

from tools.clikit.output import count_text, size_text
from tools.restoring.caveats import Caveat, CaveatKind
from tools.restoring.decisions import MAX_NAMED, Preview, Question, Risks
from tools.restoring.formatting import at_option, human_time, join_names

MAX_LISTED = 100

# The backup is incomplete for the requested time or buckets.
_INCOMPLETE_BACKUP = {
    CaveatKind.NEVER_COMPLETE: "the first copy was never completed, so the backup may lack anything",
    # --at is before {when[0]}, and the backup has begun to delete the states that are older than that.
    CaveatKind.PRUNED: (
        "that time is longer ago than the backup keeps: what was replaced or deleted before {when[0]}, may be missing"
    ),
    # The backup is complete up to noon, and --at is in the afternoon.
    CaveatKind.AFTER_LAST_CLAIM: (
        "that time is after the one up to which the backup is complete; changes in between may be missing"
    ),
    CaveatKind.LONG_AFTER_CLAIM: "the backup was interrupted after {when[0]}; changes since then may be missing",
    CaveatKind.INTERRUPTED: (
        "the backup was interrupted or behind from {when[0]}, to {when[1]}, or its target was exchanged"
        " or given another owner, so changes in between may be missing; the state before is {at[0]}"
    ),
    # These buckets were excluded from the backup at the restored time. It has their files only from when they were included.
    CaveatKind.NOT_COPIED: "on {when[0]} the backup did not copy {buckets}; what it has of that is from another time",
    # {omission} is a phrase, such as "the encrypted bucket photos".
    CaveatKind.LEFT_OUT: "the backup leaves out {omission}",
}

# Only a full restore, of everything into an empty cluster, brings accounts and bucket settings. So to get those from another
# backup, the user must start over: `atoll setup --backup ADDRESS`, or `atoll backup restore --from ADDRESS`. That new run
# will name the buckets that it could not restore from there.
_START_OVER = (
    "restore everything from that address into empty disks (--backup for setup, else --from), which names the buckets"
    " that are then left to restore"
)
# The kit lists several backups. The restore reads one of them, and has compared it with the others.
_OTHER_BACKUPS = {
    # In these two, it is uncertain which backup is better, so the text says how the user can choose.
    CaveatKind.OTHER_IN_FUTURE: (
        "{address} is read, but {second_address} is dated {when[0]}, in the future, so it is uncertain which is newer."
        " Check this machine's clock; to choose, give --from ADDRESS --identity KIT, or to setup --backup ADDRESS"
    ),
    CaveatKind.OTHER_WRITER: (
        "{address} is read, but another cluster wrote {second_address}, which may have changes that the first never got;"
        " to choose, give --from ADDRESS --identity KIT, or to setup --backup ADDRESS"
    ),
    # From here on, {address} is that of a backup that the restore does not read.
    CaveatKind.OTHER_HAS_REQUESTED_FILES: (
        "the backup at {address} has later changes or further files, which are left out. To get them, repeat this with"
        " `{read_options}`"
    ),
    # The user wants deleted files back (--undelete), and the other backup may hold some that this one never copied. The
    # warning will also appear in the run from the other backup, so its last sentence says when to stop.
    CaveatKind.OTHER_NOT_COMPARED: (
        "the backup at {address} may have further deleted files: the two differ, and have too many files to compare them"
        " all. Name a smaller folder, or repeat this with `{read_options}`. One run for each backup is enough"
    ),
    # The suggested restore of one bucket only adds and replaces files. Those that the other backup shows as deleted stay.
    CaveatKind.OTHER_HAS_FILES_IN_BUCKETS: (
        "the backup at {address} has later changes or further files, which are left out, in {counted_buckets}. Revoked ACLs"
        " of files may apply again. To get those changes, run for each: `atoll backup restore BUCKET {read_options}`."
        " That brings no links or shares, and leaves the files that were deleted meanwhile"
    ),
    # The other backup shows that these buckets' settings changed after the state that is restored.
    CaveatKind.OTHER_HAS_SETTINGS: (
        "by the backup at {address}, settings were changed later, or the bucket was removed, for {counted_buckets}. So a"
        " policy or ACL may allow access that was revoked; check `atoll bucket policy BUCKET`. To get the later settings: "
        + _START_OVER
    ),
    CaveatKind.OTHER_HAS_ACCOUNTS: (
        "the backup at {address} has later changes of accounts, so revoked keys, links and passwords may work again, and"
        " new ones are missing. Revoke them anew, or get those accounts: " + _START_OVER
    ),
    # A restore with --at leaves out the access that was revoked since, but the other backup may know of further
    # revocations. A dry run from there prints them.
    CaveatKind.OTHER_HAS_REVOKED: (
        "the backup at {address} has later changes of accounts or policies than the one that is read, so revoked"
        " access may work again."
        " `atoll backup restore --dry-run --from {quoted_address} --identity KIT`, with the same --at, names it"
    ),
    # The other backup is unreadable, and the one in use copies only a part of what the user asked for.
    CaveatKind.OTHER_UNKNOWN: (
        "the backup at {address} cannot be read, and may have buckets, newer files or revocations that the one that is"
        " read does not copy. Once it is mounted or reachable, `atoll backup ls --from {quoted_address} --identity KIT`"
        " lists its buckets; restore those by name, with the same options"
    ),
    # The milder case: the other backup is unreadable, but the one in use copies all that the user asked for. The unreadable
    # one may still be newer, and record that access keys were revoked. Or it is just the old address of the one in use.
    CaveatKind.OTHER_UNREADABLE: (
        "the backup at {address} cannot be read. Unless you have only moved it, it may have newer files, and keys that it"
        " shows as revoked may work again. To have it compared, mount it, or give a kit with its credentials"
    ),
    # A drill writes a kit of its own, which does not list the real cluster's other backups.
    CaveatKind.OTHERS_UNNAMED: (
        "this backup copies only some buckets, and the kit of a drill names no other; `atoll backup ls --from KIT`, with"
        " the real kit, shows where the rest is"
    ),
}

# The user gave --undelete, which brings back the files of the latest group of deletions, such as one `rm -r`.
_UNDELETE = {
    # Other groups also look like what the user meant, for example a larger one. They have {files}, which stay deleted.
    CaveatKind.DELETIONS_LEFT_OUT: "you may have meant other deletions than the latest, of {files}; they are not undone",
    # More deletions reached the backup while the command ran, too late for it to undo them.
    CaveatKind.LATE_DELETIONS: (
        "the backup has learned only just now of the deletion of {files}; run this again to get them, too"
    ),
    # The user named one deleted file, but a new file has been stored under its name since.
    CaveatKind.NAME_IN_USE: "the name has another content now, so the deleted one is not restored",
}

# The files are restored into the cluster that wrote the backup, and that cluster knows that the backup is out of date.
_OUTDATED_BACKUP = {
    CaveatKind.ROLLED_BACK: "the target has gone back to an earlier state: this cluster had written it up to {when[0]}",
    # {state} is "copying", "late" or "failing".
    CaveatKind.NOT_CURRENT: "the backup is {state}, so the target may lack the newest state; see `atoll backup status`",
    CaveatKind.SUPERSEDED: (
        "this cluster does not write to that place now, and its backup {backups} is newer; `atoll backup list` says where"
    ),
}

# Files "fit" if they are all from the same moment, and so are consistent with one another.
_STILL_COPYING = (
    "the backup was still copying changes of {buckets}, so files that belong together, as in a repository of restic,"
    " may not fit; "
)
# The backup had not caught up with its cluster, so it has some of the last changes and lacks others. In particular, a rename
# is a deletion plus a write, and the backup may have only the deletion.
_LAGGING_BACKUP = {
    CaveatKind.INEXACT: _STILL_COPYING + "the last state in which everything fits is {at[0]}",
    CaveatKind.NEVER_EXACT: _STILL_COPYING + "no time is known at which everything fits",
    CaveatKind.DATED_IN_FUTURE: (
        "the backup is dated in the future; if this machine's clock is wrong, stop and set it first"
    ),
    # A file was renamed again each time before its new name was copied. So the newest state has it under no name, and only
    # an earlier state of the backup has it, under an old name.
    CaveatKind.OUTRUN: (
        "files kept changing faster than they were copied; one that was renamed again and again since before"
        " {when[0]} may be only in an earlier state, which `atoll backup ls --at` shows"
    ),
    # The old cluster is still running. Its writes cannot change the earlier state that the text suggests.
    CaveatKind.WRITTEN_DURING_RESTORE: (
        "the backup was written to during the restore, so files that were renamed meanwhile may be missing;"
        " a state that holds still is {at[0]}"
    ),
    # So that no renamed file is lost, the restore brings back ("recovers") what was deleted after {when[0]}.
    CaveatKind.BUCKETS_RECOVERED: (
        "buckets deleted after {when[0]} come back, as their files may only have been moved: {buckets}"
    ),
    # The files were listed just before this warning. Each gets its old name if that is free, and otherwise a new one.
    CaveatKind.FILES_RECOVERED: (
        "{files} deleted or replaced after {when[0]} may only have been renamed, so the restore recovers what is"
        " named above: in its place, or with `(recovered TIME)` in its name"
    ),
    # Somebody deleted a secret and then shared its folder, and the backup may have copied only the share. So late links,
    # shares and bucket policies are not restored.
    CaveatKind.GRANTS_WITHHELD: (
        "access that was granted or changed after {when[0]} is not restored, as it could show files that were"
        " deleted before; check the files, then grant it again: {grants}"
    ),
    # The same danger. But these changes, such as those of users, are restored, because they may also revoke access.
    CaveatKind.GRANTS_KEPT: (
        "new or changed after {when[0]}, and so perhaps able to see files whose deletion was not copied: {grants}"
    ),
}

_CAVEAT_TEMPLATES = _INCOMPLETE_BACKUP | _OTHER_BACKUPS | _UNDELETE | _OUTDATED_BACKUP | _LAGGING_BACKUP


def target_at_text(target_at_us: int) -> str:
    """Warn of --target-at, which reads a backup's files as they were at an earlier time, such as before an attack."""
    return (
        f"--target-at leaves out the files and accounts from after {human_time(target_at_us)}. Access that was revoked later"
        " stays out, unless the store has lost those versions; in that case, revoke it again"
    )


def caveat_text(caveat: Caveat) -> str:
    all_names = join_names(list(caveat.names), MAX_LISTED)
    # In a caveat about other backups, the first name is an address. A second address follows, or the names of buckets.
    address, second_address, *_ = (*caveat.names, "", "")
    quoted_address, buckets = shlex.quote(address), list(caveat.names[1:])
    return _CAVEAT_TEMPLATES[caveat.kind].format(
        when=list(map(human_time, caveat.times_us)),
        at=list(map(at_option, caveat.times_us)),
        files=count_text(caveat.files, "file"),
        address=address,
        quoted_address=quoted_address,
        second_address=second_address,
        counted_buckets=f"{count_text(len(buckets), 'bucket')}: {join_names(buckets, MAX_LISTED)}",
        read_options=" ".join([f"--from {quoted_address} --identity KIT", *map(at_option, caveat.times_us)]),
        # Any other template uses at most one of these, whichever says what its names are.
        buckets=all_names,
        omission=all_names,
        state=all_names,
        backups=all_names,
        grants=all_names,
    )


def question_text(question: Question, risks: Risks) -> str:
    return {
        Question.DELETE: f"Delete {count_text(risks.deleted, 'object')}?",
        Question.REPLACE: f"Replace {count_text(risks.replaced, 'object')}?",
        # A warning has just named the people who could read the restored files, but not the original ones.
        Question.NEW_READERS: "Restore for the new readers?",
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
