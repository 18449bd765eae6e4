"""A backup's settings, state and check as text for people. Pure functions."""

from collections.abc import Collection
from typing import TYPE_CHECKING

from atoll.client.model import parse_time
from peer.base.reports.backups import progress_text
from peer.base.words import listed, names
from tools.clikit.output import Column, count_text, size_text, time_text

if TYPE_CHECKING:
    from peer.base.reports.records import Backup

Lines = list[tuple[str, str]]
"""Titles and texts."""


def settings(backup: Backup) -> Lines:
    lines = [
        ("backup", backup["name"]),
        ("to", backup["to"] + (f", written by the machine {backup['machine']}" if backup["machine"] else "")),
        ("buckets", _buckets(backup)),
        ("encrypted", f"for {backup['recipient']}" if backup["recipient"] else "no"),
        *_visible_names(backup),
        ("keeps", _keeps(backup)),
    ]
    return lines + ([("limit", f"{size_text(backup['bytes_per_s'])}/s")] if backup["bytes_per_s"] else [])


def _visible_names(backup: Backup) -> Lines:
    if not backup["recipient"] or backup["names_hidden"]:
        return []
    return [
        ("names", "visible at the target, as this backup has an older format"),
        (
            "",
            "to hide them, add a backup at an empty place, and later remove this one",
        ),
    ]


def details(backup: Backup) -> Lines:
    """What `status` shows below a backup's message."""
    lines = [("up to", _time(backup["copied_up_to"]))] if backup["copied_up_to"] else []
    if was := backup.get("was_copied_up_to"):
        lines.append(("was up to", f"{_time(was)}; that holds unless the target has lost files since"))
    lines += settings(backup)[1:]
    if backup["waiting"] or backup["comparison"] or not backup["copied_up_to"]:
        lines.append(("copying", copying(backup)))
    if compared := backup["compared"]:
        lines.append(("compared", _time(compared)))
    lines += _titled("left out", backup["left_out"])
    if why := backup["pruning_refused"]:
        lines.append(("old files", f"stay, as {why}"))
    is_filling_gap = backup["state"] == "copying" and backup["copied_up_to"]
    if is_filling_gap or (backup["waiting"] and backup["state"] in ("late", "failing")):
        lines.append(
            (
                "deletions",
                "wait: until the backup has caught up, a full restore undoes them, and lacks new shares",
            )
        )
    if (check := backup["check"]) and not check["ended"]:
        lines.append(("checking", checking(backup)))
    return lines + _problems(backup)


def findings(backup: Backup) -> Lines:
    """The result of a check, or how far it came."""
    check = backup["check"]
    if check is None or not check["ended"]:
        hint = (
            f"the check goes on in the cluster; `atoll backup status {backup['name']}` will show its result"
        )
        return [
            ("unfinished", checking(backup)),
            ("", hint),
            *_lacking(backup["waiting"]),
            *_problems(backup),
        ]
    return [
        ("checked", checking(backup)),
        *_lacking(check.get("uncopied", 0)),
        *_unread(check["unread"]),
        *_known(known := check.get("known", 0)),
        *(
            [("found", "nothing new" if known else "nothing wrong")]
            if has_passed(backup)
            else _problems(backup)
        ),
    ]


def has_passed(backup: Backup) -> bool:
    """Whether the check has ended, and the target has all that it compared."""
    check = backup["check"]
    return check is not None and bool(check["ended"]) and not check["found"] and not check.get("uncopied")


def _lacking(keys: int) -> Lines:
    text = f"{count_text(keys, 'key')} {'is' if keys == 1 else 'are'} not at the target yet"
    return [("lacking", text)] if keys else []


def _unread(keys: int) -> Lines:
    text = f"{count_text(keys, 'key')}, which the target keeps in an archive class; only names and sizes were compared"
    return [("not read", text)] if keys else []


def _known(keys: int) -> Lines:
    text = f"at least {count_text(keys, 'key')} with an earlier state that cannot be restored, as reported before"
    return [("known", f"{text}; keep any former disk of the backup")] if keys else []


def _progress(backup: Backup) -> list[str]:
    comparison = backup["comparison"]
    if comparison and (part := comparison["part"]) is not None:
        return [f"comparison {progress_text(part, comparison['left_s'])}"]
    return []


def copying(backup: Backup) -> str:
    parts = _progress(backup)
    if (state := backup["comparison"]) and state["listed"]:
        sizes = f"{size_text(state['done_bytes'])} of {size_text(state['bytes'])}"
        parts.append(f"{state['done_keys']:,} of {count_text(state['keys'], 'key')} are there ({sizes})")
    elif state and state["keys"]:
        parts.append(f"{count_text(state['keys'], 'key')} listed so far ({size_text(state['bytes'])})")
    if backup["waiting"]:
        oldest = f", longest of all {backup['oldest']}" if backup["oldest"] else ""
        parts.append(f"{count_text(backup['waiting'], 'key')} waiting{oldest}")
    return "; ".join([*parts, f"{size_text(backup['sent_bytes'])} sent"])


def checking(backup: Backup) -> str:
    if (check := backup["check"]) is None:
        return "the check has not begun"
    read = f"{check['read_keys']:,} read back ({size_text(check['read_bytes'])})"
    return f"{count_text(check['keys'], 'key')} compared, {read}"


def _problems(backup: Backup) -> Lines:
    lines = [("problem", backup["problem"])] if backup["problem"] else []
    if (check := backup["check"]) and check["found"]:
        more = check["found"] - len(check["findings"])
        lines += _titled("found", [*check["findings"], *([f"and {more:,} more"] if more > 0 else [])])
        lines.append(("mended", f"{check['mended']:,} of {count_text(check['found'], 'key')}"))
    return lines + ([("to do", backup["remedy"])] if backup["remedy"] else [])


def _titled(title: str, texts: list[str]) -> Lines:
    return [("" if number else title, text) for number, text in enumerate(texts)]


def _buckets(backup: Backup) -> str:
    return ", ".join(backup["buckets"]) or "all"


def _up_to(backup: Backup) -> str:
    if was := backup.get("was_copied_up_to"):
        return f"was {_time(was)}"
    return _time(backup["copied_up_to"]) if backup["copied_up_to"] else ""


def _keeps(backup: Backup) -> str:
    text = f"what was replaced or deleted, for {_duration(backup['keep_s'])}"
    if since := backup["keep_from"]:
        text += f" from {_time(since)} on; until then the longer time before applies"
    return text


def narrowing(backup: Backup, buckets: Collection[str]) -> str | None:
    """What an existing backup would stop copying if it were given these buckets."""
    if not backup["buckets"]:
        return f"backup {backup['name']} will copy only {names(sorted(set(buckets)))}, and stop copying all other buckets"
    dropped = sorted(set(backup["buckets"]).difference(buckets))
    return f"backup {backup['name']} will stop copying {listed(dropped)}" if dropped else None


def _duration(seconds: int) -> str:
    """A duration in the largest unit that is exact."""
    units = (("day", 86_400), ("hour", 3600), ("minute", 60), ("second", 1))
    return next(count_text(seconds // size, unit) for unit, size in units if seconds % size == 0)


def _time(moment: str) -> str:
    return time_text(parse_time(moment))


COLUMNS = (
    Column("NAME", lambda row: row["name"]),
    Column("TO", lambda row: f"{row['machine']}:{row['to']}" if row["machine"] else row["to"]),
    Column("BUCKETS", _buckets),
    Column("ENCRYPTED", lambda row: "yes" if row["recipient"] else "no"),
    Column("KEEPS", lambda row: _duration(row["keep_s"])),
    Column("STATE", lambda row: "away" if row.get("away") else row["state"]),
    Column("UP TO", _up_to),
)
