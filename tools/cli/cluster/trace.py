"""`atoll trace`: prints the requests that the peers answer, or those that they refuse."""

import json
import math
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

import click

from atoll.base.display import size_text
from atoll.client.model import parse_time
from atoll.errors import NotFound, Unavailable
from peer.base.words import counted
from tools.clikit.common_options import Seconds, connects, current, lists
from tools.clikit.output import clean, note, time_text, write
from tools.clikit.session import connect, without_scheme

INTERVAL_S = 0.25
Page = Mapping[str, Any]


def _filter(flag: str, **options: Any) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """An option with a variable such as ATOLL_TRACE_BUCKET, because a script's own ATOLL_BUCKET must hide no request."""
    return click.option(flag, envvar=f"ATOLL_TRACE_{flag[2:].upper()}", **options)


@click.command()
@_filter("--errors", is_flag=True, help="Only refusals, with their causes. Begins with the latest ones.")
@_filter("--bucket", metavar="BUCKET", help="Only requests for this bucket.")
@_filter("--user", metavar="NAME", help="Only requests of this user, or with this user's keys or links.")
@_filter("--key", metavar="ACCESS_KEY", help="Only requests with this access key.")
@click.option("--for", "for_s", metavar="SECONDS", type=Seconds(min=0), help="Stop after this time.")
@lists
@connects
def trace(errors: bool, bucket: str | None, user: str | None, key: str | None, for_s: float | None) -> None:
    """Show the requests to all peers live, or why some are refused. For operators.

    It runs until Ctrl-C or the end of --for. With -o json or jsonl, each line has the fields of the access log. A missing
    object and a failed condition are no refusals. An unknown or revoked access key is never shown, so --user and --key
    do not find its requests.

    \b
      atoll trace --errors             # why is my program refused?
      atoll trace --errors --for 0     # print the latest refusals, and end
      atoll trace --bucket photos
    """
    bucket = without_scheme(bucket or "").removesuffix("/")
    if "/" in bucket:
        raise click.UsageError(f"--bucket takes only the name of a bucket, not {bucket!r}")
    forms: dict[str, Callable[[Page], str]] = {
        "table": as_text,
        "name": lambda line: clean(line["request_id"]),
    }
    form = forms.get(current().output, partial(json.dumps, separators=(",", ":")))
    named: set[str] = set()
    with connect() as client:
        ask = partial(client.trace, errors=errors, bucket=bucket, user=user or "", key=key or "")
        client.members()  # a client learns the other peers only from its second request on
        first = ask()
        if errors and not first["requests"]:
            filtered = " that match" if bucket or user or key else ""
            note(f"no refusals{filtered} are kept; a restart of a peer forgets its refusals")
        if for_s is None:
            note(f"tracing {'refusals' if errors else 'requests'}; Ctrl-C ends it")
        for page in _pages(first, ask, math.inf if for_s is None else for_s):
            for line in page["requests"]:
                write(form(line))
            sys.stdout.flush()
            named = _note_gaps(page, named)


def _pages(page: Page, ask: Callable[..., Page], for_s: float) -> Iterator[Page]:
    """Yield `page` and those after it. Outlasts a time in which no peer answers, or only those of an older version."""
    end_s, is_cut_off = time.monotonic() + for_s, False
    yield page
    while (left_s := end_s - time.monotonic()) > 0:
        time.sleep(min(INTERVAL_S, left_s))
        try:
            page = ask(after=page["next"])
        except (Unavailable, NotFound) as error:
            if time.monotonic() >= end_s:
                raise
            if not is_cut_off:
                note(f"{error}\nstill trying; Ctrl-C ends it")
            is_cut_off = True
            continue
        if is_cut_off:
            note("the trace goes on")
        is_cut_off = False
        yield page


def _note_gaps(page: Page, named: set[str]) -> set[str]:
    """Say which lines are missing, except for the failed peers in `named`. Returns the peers that have failed now."""
    if page["dropped"]:
        note(f"dropped {counted(page['dropped'], 'line')} that came too fast")
    for name in page["interrupted"]:
        note(f"{name} has restarted or was not asked in time, so some of its requests may be missing")
    for failure in page["failed"]:
        if failure["node"] not in named:
            note(f"the requests to {failure['node']} are missing: {failure['message']}")
    return {failure["node"] for failure in page["failed"]}


def as_text(line: Page) -> str:
    """A request on one line, and its cause on a second one."""
    parts = [time_text(parse_time(line["time"])), str(line["status"]), _action(line), _target(line)]
    parts += [_sender(line), f"at {line['peer']}"]
    if "error" not in line and "duration_ms" in line:
        parts.append(f"{size_text(line['bytes_in'] + line['bytes_out'])} in {line['duration_ms']:.1f} ms")
    text = clean("  ".join(filter(None, parts)))
    if "error" not in line:
        return text
    return f"{text}\n    " + clean(": ".join(dict.fromkeys((line["error"], line["cause"]))))


def _action(line: Page) -> str:
    """The most exact name of what was asked. A request that fails early has only its method."""
    if line.get("action") and "{bucket}" not in line["action"]:
        return str(line["action"])
    return str(line.get("method", "") if line.get("operation", "other") == "other" else line["operation"])


def _target(line: Page) -> str:
    target = "/".join(filter(None, (line.get("bucket"), line.get("key"))))
    if line.get("source_bucket"):
        return f"{line['source_bucket']}/{line['source_key']} -> {target}"
    return target


def _sender(line: Page) -> str:
    who = line.get("user", "")
    if line.get("link"):
        who = f"a link of {line['link_user']}"
    elif line.get("key_user"):
        who = f"key {line['key_id']} of {line['key_user']}"
    elif line.get("key_id"):
        who = f"{who} (key {line['key_id']})" if who else f"key {line['key_id']}"
    origin = f"from {line['address']}" if line.get("address") else ""
    return f"by {who} {origin}".strip() if who else origin
