"""The texts that a restore prints for its caveats, its questions and its preview.

A caveat is a reason why the backup may lack something; `caveats` explains each kind. `caveat_text` fills the placeholders of
the templates from the caveat's fields.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from tools.clikit.output import count_text, size_text
from tools.restoring.caveats import Caveat, CaveatKind
from tools.restoring.decisions import MAX_NAMED, Preview, Question, Risks
from tools.restoring.formatting import at_option, human_time, join_names

MAX_LISTED = 100
_STILL_COPYING = (
    "the backup was still copying changes of {names}, so files that belong together, as in a repository of restic,"
    " may not fit; "
)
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
    CaveatKind.NOT_COPIED: "on {when[0]} the backup did not copy {names}; what it has of that is from another time",
    CaveatKind.LEFT_OUT: "the backup leaves out {names}",
    CaveatKind.OTHER_IN_FUTURE: (
        "{name[0]} is read, but {name[1]} is dated {when[0]}, in the future, so it is uncertain which is newer. Check"
        " this machine's clock; to choose, give --from ADDRESS --identity KIT, or to setup --backup ADDRESS"
    ),
    CaveatKind.OTHER_WRITER: (
        "{name[0]} is read, but another cluster wrote {name[1]}, which may have changes that the first never got; to choose,"
        " give --from ADDRESS --identity KIT, or to setup --backup ADDRESS"
    ),
    CaveatKind.OTHER_HAS_MORE: (
        "the backup at {name[0]} has later changes or further files, which are left out. To get them, repeat this with"
        " `{reading}`"
    ),
    CaveatKind.OTHER_NOT_COMPARED: (
        "the backup at {name[0]} may have further deleted files: the two differ, and have too many files to compare them"
        " all. Name a smaller folder, or repeat this with `{reading}`. One run for each backup is enough"
    ),
    CaveatKind.OTHER_HAS_FILES: (
        "the backup at {name[0]} has later changes or further files, which are left out, in {buckets}. Revoked ACLs of"
        " files may apply again. To get those changes, run for each: `atoll backup restore BUCKET {reading}`."
        " That brings no links or shares, and leaves the files that were deleted meanwhile"
    ),
    CaveatKind.OTHER_HAS_SETTINGS: (
        "by the backup at {name[0]}, settings were changed later, or the bucket was removed, for {buckets}. So a policy or"
        " ACL may allow access that was revoked; check `atoll bucket policy BUCKET`. To get the later settings: "
        + _RESTORE_AGAIN
    ),
    CaveatKind.OTHER_HAS_ACCOUNTS: (
        "the backup at {name[0]} has later changes of accounts, so revoked keys, links and passwords may work again, and"
        " new ones are missing. Revoke them anew, or get those accounts: " + _RESTORE_AGAIN
    ),
    CaveatKind.OTHER_HAS_REVOKED: (
        "the backup at {name[0]} has later changes of accounts or policies than the one that is read, so more revoked"
        " access may work again than is named here. `atoll backup restore --dry-run --from {place} --identity KIT`, with"
        " the same --at, names it"
    ),
    CaveatKind.OTHER_UNKNOWN: (
        "the backup at {name[0]} cannot be read, and may have buckets, newer files or revocations that the one that is"
        " read does not copy. Once it is mounted or reachable, `atoll backup ls --from {place} --identity KIT` lists its"
        " buckets; restore those by name, with the same options"
    ),
    CaveatKind.OTHERS_UNNAMED: (
        "this backup copies only some buckets, and the kit of a drill names no other; `atoll backup ls --from KIT`, with"
        " the real kit, shows where the rest is"
    ),
    CaveatKind.OTHER_UNREADABLE: (
        "the backup at {name[0]} cannot be read. Unless you have only moved it, it may have newer files, and keys that it"
        " shows as revoked may work again. To have it compared, mount it, or give a kit with its credentials"
    ),
    CaveatKind.OTHER_DELETIONS: "you may have meant other deletions than the latest, of {files}; they are not undone",
    CaveatKind.ROLLED_BACK: "the target has gone back to an earlier state: this cluster had written it up to {when[0]}",
    CaveatKind.NOT_CURRENT: "the backup is {names}, so the target may lack the newest state; see `atoll backup status`",
    CaveatKind.NOT_WRITTEN: (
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
    CaveatKind.WRITTEN_DURING_RESTORE: (
        "the backup was written to during the restore, so files that were renamed meanwhile may be missing;"
        " a state that holds still is {at[0]}"
    ),
    CaveatKind.BUCKETS_RECOVERED: (
        "buckets deleted after {when[0]} come back, as their files may only have been moved: {names}"
    ),
    CaveatKind.FILES_RECOVERED: (
        "{files} deleted or replaced after {when[0]} may only have been renamed, so the restore recovers what is"
        " named above: in its place, or with `(recovered TIME)` in its name"
    ),
    CaveatKind.GRANTS_WITHHELD: (
        "access that was granted or changed after {when[0]} is not restored, as it could show files that were"
        " deleted before; check the files, then grant it again: {names}"
    ),
    CaveatKind.GRANTS_KEPT: (
        "new or changed after {when[0]}, and so perhaps able to see files whose deletion was not copied: {names}"
    ),
}


def target_at_text(target_at_us: int) -> str:
    """Warn of --target-at. This names no later change, because an attacker may have written the backup since that time."""
    return (
        f"--target-at leaves out all changes after {human_time(target_at_us)}: later files are missing, and restored users,"
        " keys, links, policies and ACLs work again even if they were revoked later. Revoke those anew"
    )


def caveat_text(caveat: Caveat) -> str:
    # For a caveat about another backup, the first name is its address, and the rest are buckets.
    place, buckets = shlex.quote(caveat.names[0] if caveat.names else ""), list(caveat.names[1:])
    return _CAVEAT_TEMPLATES[caveat.kind].format(
        place=place,
        buckets=f"{count_text(len(buckets), 'bucket')}: {join_names(buckets, MAX_LISTED)}",
        reading=" ".join([f"--from {place} --identity KIT", *map(at_option, caveat.times_us)]),
        when=list(map(human_time, caveat.times_us)),
        at=list(map(at_option, caveat.times_us)),
        name=caveat.names,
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
