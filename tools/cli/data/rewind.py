"""`atoll rewind`: rolls a bucket, a folder or an object back to an earlier time."""

import os
import shlex
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial

import click

from atoll.client.methods.past import Change, RewindPage
from atoll.client.model import UsageInfo, format_time
from atoll.client.sync import Client
from atoll.errors import AtollError, Denied, Invalid, NotFound
from tools.cli.data.earlier import Warnings
from tools.clikit.audience import Audience
from tools.clikit.candidates import objects
from tools.clikit.common_options import CLUSTER, confirms, connects, current, lists
from tools.clikit.exits import PARTLY
from tools.clikit.moments import PastTime, moment_text
from tools.clikit.output import Records, clean, count_text, size_text
from tools.clikit.parallel import terminable
from tools.clikit.progress import Steps
from tools.clikit.session import confirm, connect, note, split_target

MAX_NAMED = 5
"""How many keys of each kind are listed before the confirmation."""
KINDS = {"returns": "come back", "changes": "change", "goes": "go"}
STAYS = "cannot be rewound"
FINAL_CODES = ("ChangedMeanwhile", "PastUnknown")
"""The errors that another run cannot solve."""


@dataclass(frozen=True, slots=True)
class Range:
    """What is rewound: the one key `name`, or with `folder` all keys that begin with it."""

    bucket: str
    name: str
    folder: bool

    def __str__(self) -> str:
        return f"{self.bucket}/{self.name}"

    def contains(self, change: Change) -> bool:
        inside = change.key.startswith(self.name) if self.folder else change.key == self.name
        return inside and change.bucket == self.bucket

    def pages(self, client: Client, to: datetime, as_of: datetime | None = None) -> Iterator[RewindPage]:
        """The pages of the preview; with `as_of`, those of the rewind itself, each when it is done."""
        prefix, key = (self.name, None) if self.folder else ("", self.name)
        after = None
        while True:
            page = client.rewind_page(self.bucket, to, prefix=prefix, key=key, after=after, as_of=as_of)
            yield page
            if page.next is None:
                return
            after = page.next

    def command(self, to: datetime) -> str:
        """The command that rewinds the range to this time, in the same cluster."""
        settings, words = current(), ["atoll", "rewind", str(self), "--to", format_time(to)]
        for flag in CLUSTER:
            if (name := flag[2:].replace("-", "_")) in settings.flagged:
                words += [flag, str(getattr(settings, name))]
        return " ".join(map(_quoted, words))


class Summary:
    """Counts changes by their kind, and keeps the first of each."""

    def __init__(self, place: Range) -> None:
        self._place = place
        self._first: dict[str, list[Change]] = {kind: [] for kind in (*KINDS.values(), STAYS)}
        self._counts = Counter[str]()
        self._bytes = Counter[str]()
        self._outside_range = 0
        self._added_bytes = Counter[str]()  # by bucket
        self._added_objects = Counter[str]()
        self.refusal: AtollError | None = None
        self.addition_failed = False

    @property
    def failed(self) -> int:
        return self._counts[STAYS]

    @property
    def changed(self) -> int:
        return self._counts.total() - self.failed

    def add(self, change: Change) -> None:
        kind = _kind(change)
        if change.error and change.change != "goes" and change.error.code not in FINAL_CODES:
            self.addition_failed = True
        self._counts[kind] += 1
        self._bytes[kind] += change.size
        if len(first := self._first.setdefault(kind, [])) < MAX_NAMED:
            first.append(change)
        if not change.error and not self._place.contains(change):
            self._outside_range += 1
        if not change.error and change.change != "goes":
            self._added_bytes[change.bucket] += change.size
            self._added_objects[change.bucket] += 1

    def lines(self, *, names: bool) -> Iterator[str]:
        for kind, first in self._first.items():
            if count := self._counts[kind]:
                what = count_text(count, "object")
                yield (
                    f"{what} {STAYS}"
                    if kind == STAYS
                    else f"{what} would {kind} ({size_text(self._bytes[kind])})"
                )
                if names:
                    yield from (f"  {_name(change)}" for change in first)
                    if count > len(first):
                        yield f"  and {count - len(first):,} more; --dry-run lists all"
        if self._outside_range:
            yield f"renames are undone, which reaches {count_text(self._outside_range, 'object')} outside {self._place}"
        if added := self._added_bytes.total():
            yield f"the new versions count as {size_text(added)} towards quotas"

    def overruns(self, client: Client) -> Iterator[str]:
        """A warning for each quota that has no room for the new versions, as far as the caller may see quotas."""
        usage: list[UsageInfo] = []
        effect = "a rewind may use twice the quota, but uploads are refused while it is exceeded"
        if self._added_objects and not self.refusal:
            with suppress(AtollError):
                usage = client.usage()
        own = [info.name for info in usage if info.kind == "bucket"]
        for info in usage:
            buckets = [info.name] if info.kind == "bucket" else own
            for added, used, cap, text in (
                (self._added_bytes, info.bytes, info.max_bytes, size_text),
                (self._added_objects, info.objects, info.max_objects, partial(count_text, noun="object")),
            ):
                if cap and (needed := sum(added[name] for name in buckets)) > (left := max(0, cap - used)):
                    yield (
                        f"warning: this needs {text(needed)}, but the quota of {info.kind} {info.name} leaves"
                        f" {text(left)}; {effect}"
                    )


@click.command()
@click.argument("target", metavar="BUCKET[/FOLDER or KEY]", shell_complete=objects)
@click.option(
    "--to", type=PastTime(), required=True, help="The time to go back to; local unless it has a zone."
)
@click.option("-n", "--dry-run", is_flag=True, help="List all that would change, and change nothing.")
@confirms
@lists
@connects
def rewind(target: str, to: datetime, dry_run: bool) -> int:
    """Roll a bucket, a folder or an object back to an earlier time. The bucket must keep versions.

    The command shows what it would restore, change and delete, and asks first. It only adds versions and delete
    markers, so you can undo it with another rewind. Renames are undone. What others write meanwhile is left alone, and
    the exit code is 7. After an interruption, run it again with the same time.

    \b
      atoll rewind photos/2026 --to 'yesterday 18:00'
      atoll rewind photos/a.jpg --to '2h ago'
      atoll rewind photos --to 2026-12-24T17:00Z --dry-run
    """
    with terminable(), connect() as client:
        place = _range_of(client, target)
        note(clean(f"{place} as of {moment_text(to)}:"))
        plan, as_of, pages = _preview(client, place, to, dry_run)
        sys.stdout.flush()
        for line in (*plan.lines(names=not dry_run), *plan.overruns(client)):
            note(clean(line))
        if plan.refusal:
            raise plan.refusal
        if not plan.changed:
            note("nothing can be rewound" if plan.failed else "nothing to rewind: it is as it was then")
        if dry_run or not plan.changed:
            if not dry_run and current().output != "table":  # programs get the errors as records, or none
                if plan.failed:
                    _preview(client, place, to, dry_run=True)
                else:
                    Records().end()
            return PARTLY if plan.failed else 0
        confirm(f"Rewind {count_text(plan.changed, 'object')}?")
        return _apply(client, place, to, as_of, plan.changed, pages)


def _range_of(client: Client, target: str) -> Range:
    """A name without a final slash is an object if one ever had that key, and otherwise a folder."""
    bucket, name = split_target(target)
    if not name or name.endswith("/"):
        folder = Range(bucket, name, folder=True)
    else:
        folder = Range(bucket, f"{name}/", folder=True)
        try:
            if _first_key(client, bucket, name) == name:
                if _first_key(client, bucket, folder.name) is not None:
                    note(clean(f"this is the object {bucket}/{name}; for the folder write {folder}"))
                return Range(bucket, name, folder=False)
        except Denied:
            pass  # the caller may have rights only inside the folder
    if name and _first_key(client, bucket, folder.name) is None:
        raise NotFound(
            f"{bucket}/{name}: there is no such object or folder, and there are no versions of one"
        )
    return folder


def _first_key(client: Client, bucket: str, prefix: str) -> str | None:
    return next((version.key for version in client.versions(bucket, prefix, page_limit=1)), None)


def _preview(client: Client, place: Range, to: datetime, dry_run: bool) -> tuple[Summary, datetime, int]:
    """Returns what a rewind would do, the peer's time at the start of the preview, and the number of pages."""
    plan, as_of, pages = Summary(place), None, 0
    with Steps("compared") as steps:
        client.on_trouble(steps.say)
        records, warnings = Records(steps.write), Warnings(steps.say)
        audience = Audience(client, steps.say, revives=True)
        for page in place.pages(client, to):
            as_of, pages = as_of or page.as_of, pages + 1
            warnings.tell(page.warnings)
            plan.refusal = plan.refusal or page.refusal
            for change in page.changes:
                plan.add(change)
                if not change.error and change.change != "goes":
                    audience.stores(change.bucket, change.key)
                if dry_run:
                    word = "stays" if change.error else change.change
                    line = clean(f"{word:7}  {size_text(change.size):>10}  {_name(change)}")
                    records.add(change.to_json(), change.key, line)
            steps.advance(page.looked)
        if dry_run:
            records.end()
    assert as_of is not None
    return plan, as_of, pages


def _apply(client: Client, place: Range, to: datetime, as_of: datetime, total: int, pages: int) -> int:
    """Rewind, and say how to undo it; after an interruption also how to finish it. Returns the exit code."""
    done, undo = Summary(place), f"to undo: {place.command(as_of)}"
    if pages > 1:  # print it now, in case the command is killed
        note(undo)
    try:
        with Steps("rewound", total) as steps:
            client.on_trouble(steps.say)
            records = Records(steps.write)
            try:
                for page in place.pages(client, to, as_of):
                    for change in page.changes:
                        done.add(change)
                        records.add(change.to_json(), change.key)
                        if change.error:
                            steps.say(f"atoll: {change.error}")
                    steps.advance(done.changed - steps.done)
            finally:
                records.end()
    except (AtollError, KeyboardInterrupt) as problem:
        if done.changed or not isinstance(problem, Invalid):  # otherwise nothing has changed
            known = f" after {done.changed:,} of {count_text(total, 'object')}" if done.changed else ""
            note(f"stopped{known}; the peer may still rewind those that it was working on")
            note(f"to finish: {place.command(to)}\n{undo}")
        raise
    steps.summary(done.failed)
    if done.addition_failed:
        note(f"to try the rest again: {place.command(to)}")
    note(undo)
    return PARTLY if done.failed else 0


def _kind(change: Change) -> str:
    return STAYS if change.error else KINDS.get(change.change, change.change)


def _name(change: Change) -> str:
    if change.error:
        return str(change.error)
    name = f"{change.bucket}/{change.key}"
    if change.renamed is None:
        return name
    how = {"goes": "renamed from", "returns": "renamed to"}.get(change.change, "renamed to or from")
    return f"{name}  ({how} {'/'.join(change.renamed)})"


def _quoted(word: str) -> str:
    """A word for bash or zsh. Control characters are written as escapes, so that it can be shown and pasted."""
    if word.isprintable():
        return shlex.quote(word)
    escaped = (
        f"\\x{byte:02x}" if byte in b"'\\" or not 32 <= byte < 127 else chr(byte)
        for byte in os.fsencode(word)
    )
    return f"$'{''.join(escaped)}'"
