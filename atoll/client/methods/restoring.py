"""The steps of a restore from a backup: their call, and what the cluster answers. No I/O."""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from atoll.client.protocol import wire
from atoll.client.protocol.calls import Call
from atoll.client.protocol.wire import Repeat, Request, parse_json


@dataclass(frozen=True, slots=True)
class Reader:
    """Somebody who can read the destination, as POST /v1/restore describes them."""

    who: str
    is_new: bool
    link: str = ""


@dataclass(frozen=True, slots=True)
class EntryResult:
    """What became of one entry of a step."""

    outcome: str
    """The entry was "restored", was "there" already, is still "missing", or is "left" out because it cannot be restored."""
    why: str = ""
    wants_content: bool = False
    replaces: bool = False
    """Whether restoring the entry replaces the current object, or its tags or ACL."""
    readers: tuple[Reader, ...] = ()
    destination: str = ""
    """A token that identifies the bucket and its tenant. Later steps that have this token in their `note` write only into
    that bucket."""
    is_older: bool = False
    """Whether the entry would replace an object that was stored later."""
    is_closed: bool = False
    """Whether the bucket answers 503 to clients."""
    is_complete: bool = False
    """Whether an earlier run has completed the bucket."""
    shares: tuple[Mapping[str, Any], ...] = ()
    """The links and shares that ended with the bucket, as POST /v1/restore describes them."""
    cluster: str = ""
    restore: Mapping[str, Any] | None = None
    """How far the full restore has come, as POST /v1/restore describes it. Only the step "end" with `dry` sets this field,
    and it also sets `cluster` to the cluster's id."""
    name_key: str = ""
    """The key that hides the names of objects in a backup, in hex, if that step has asked for it."""


def _outcomes(answer: Mapping[str, Any]) -> list[EntryResult]:
    return [
        EntryResult(
            one["outcome"],
            one.get("why", ""),
            bool(one.get("wants_content")),
            bool(one.get("replaces")),
            tuple(Reader(each["who"], each["is_new"], each["link"]) for each in one.get("readers", ())),
            one.get("destination", ""),
            one.get("is_older", False),
            one.get("is_closed", False),
            one.get("is_complete", False),
            shares=tuple(one.get("shares", ())),
            cluster=one.get("cluster", ""),
            restore=one.get("restore"),
            name_key=one.get("name_key", ""),
        )
        for one in answer["outcomes"]
    ]


class StepSource:
    """A step's line, then the content, which is opened anew for each attempt. It is sent without a length, so that a
    peer stores nothing if the content raises at its end."""

    size: int | None = None

    def __init__(self, line: bytes, content: Callable[[], Iterator[bytes]]) -> None:
        self._line = line
        self._content = content

    def can_repeat(self) -> bool:
        return True

    def blocks(self) -> Iterator[bytes]:
        yield self._line
        yield from filter(None, self._content())


def step(
    name: str, entries: Sequence[Mapping[str, Any]], dry: bool, note: Mapping[str, Any] | None,
    content: Callable[[], Iterator[bytes]] | None,
) -> tuple[Call[list[EntryResult]], StepSource | None]:  # fmt: skip
    """The call for a step, and its body if it has content."""
    asked = {"step": name, "entries": [dict(one) for one in entries], "dry": dry, "note": dict(note or {})}
    line = json.dumps(asked, separators=(",", ":")).encode() + b"\n"
    what = "restore"
    if len(entries) == 1:
        what += " " + f"{entries[0].get('area')}/{entries[0].get('key')}".removeprefix(".buckets/")
    request = Request(
        "POST", "/v1/restore", what, Repeat.FREELY if dry else Repeat.SAME_RESULT,
        {"Content-Type": "application/octet-stream"}, None if content else line, silence_s=wire.UPLOAD_SILENCE_S,
    )  # fmt: skip
    call = Call(request, lambda status, headers, body: _outcomes(parse_json(body, what)))
    return call, StepSource(line, content) if content else None
