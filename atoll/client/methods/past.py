"""Buckets as they were at an earlier time: the records of a rewind, and its call. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from atoll.client.model import format_time, name_in, parse_time
from atoll.client.protocol import wire
from atoll.client.protocol.calls import Call, given, send
from atoll.client.protocol.wire import Repeat
from atoll.errors import AtollError


@dataclass(frozen=True, slots=True)
class Change:
    """What a rewind does to one object. If the rewind undoes a rename, the object's name may lie outside the `prefix` or
    `key` that you gave."""

    bucket: str
    key: str
    change: str
    """What happens to the object: it "returns", "changes" or "goes" (is deleted)."""
    size: int
    renamed: tuple[str, str] | None = None
    """The bucket and key of the object's other name, if this change undoes a rename."""
    error: AtollError | None = None
    """Why the object is left as it is."""

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> Change:
        """Make a Change from an entry of the API's `changes`."""
        bucket, key, error = str(entry["bucket"]), str(entry["key"]), entry.get("error")
        problem = wire.error_of_one(error, f"{bucket}/{key}") if error else None
        size = int(entry.get("size") or 0)
        return cls(bucket, key, str(entry["change"]), size, name_in(entry.get("renamed")), problem)

    def to_json(self) -> dict[str, Any]:
        """The fields for JSON, as in the API."""
        row: dict[str, Any] = {
            "bucket": self.bucket,
            "key": self.key,
            "change": self.change,
            "size": self.size,
        }
        if self.renamed:
            row["renamed"] = {"bucket": self.renamed[0], "key": self.renamed[1]}
        if self.error:
            row["error"] = {"code": self.error.code, "message": str(self.error), "retry": self.error.retry}
        return row


@dataclass(frozen=True, slots=True)
class RewindPage:
    """One page of a rewind or of its preview. For the next page, pass `next` as `after`; it is None on the last."""

    as_of: datetime
    changes: tuple[Change, ...]
    looked: int
    """How many object names were examined."""
    warnings: tuple[str, ...]
    next: str | None
    refusal: AtollError | None = None
    """Why the rewind would be refused. A preview sets this on only one of its pages, so check them all."""
    adds_first: bool = True
    """Always True: deletions are skipped after a failed addition."""

    @classmethod
    def from_json(cls, answer: Mapping[str, Any]) -> RewindPage:
        """Make a RewindPage from the API's answer."""
        return cls(
            parse_time(answer.get("as_of")),
            tuple(map(Change.from_json, answer.get("changes", ()))),
            int(answer.get("looked") or 0),
            tuple(answer.get("warnings", ())),
            answer.get("next"),
            wire.error_of_one(answer["refusal"], "cannot rewind") if answer.get("refusal") else None,
        )


def rewind_page(
    bucket: str, to: datetime, prefix: str, key: str | None, after: str | None, as_of: datetime | None
) -> Call[RewindPage]:
    """The call for one page of a rewind; without `as_of`, of its preview."""
    where = given(key=key, prefix=prefix if prefix or key is None else None)
    asked = where | given(to=format_time(to), after=after, as_of=as_of and format_time(as_of))
    repeat = Repeat.FREELY if as_of is None else Repeat.SAME_RESULT
    path, what = f"{wire.bucket_path(bucket)}/rewind", f"rewind {bucket}/{key or prefix}"
    return send("POST", path, what, asked, RewindPage.from_json, repeat, silence_s=wire.UPLOAD_SILENCE_S)
