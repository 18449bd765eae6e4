"""Lifecycle rules of a bucket: which objects, old versions and unfinished uploads expire, and when. Pure functions.

The rules are one setting of the bucket (`settings`). The HTTP API sends and takes them as the JSON below. `upkeep` carries
them out.

    {"rules": [{
        "id": "logs",                                   unique; made from the rule's number if it is left out
        "enabled": true,
        "filter": {"prefix": "logs/", "tags": {"class": "temporary"}, "larger_than": 0, "smaller_than": 1048576},
        "expire": {"days": 30}                          or {"date": "2027-01-31"}: the current version
        "expire_old": {"days": 7, "keep": 2},           versions that were replaced, except the newest two of them
        "expire_markers": true,                         delete markers that hide no version
        "abort_uploads": {"days": 3}                    multipart uploads that were never completed
    }]}

LIFE-1  Nothing expires before the full time of its rule has passed, so ages are rounded up to the next midnight (UTC).
    The age of an old version counts from the moment in which it was replaced.
LIFE-2  Each rule is carried out independently of the others: no rule keeps what another one lets expire.
LIFE-3  A restore starts the age anew. Most restores make a copy. A version that keeps its time is marked instead: as
    RESTORED if it comes from a backup, and as RETURNED if it becomes current because a client removes the one above it.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime
from functools import lru_cache
from math import inf
from typing import Any, Final

import msgpack

from atoll.errors import Corrupt, Invalid
from peer.base.jobs.setbacks import Setbacks
from peer.objects import fields
from peer.objects.heads import Head
from peer.objects.names import MAX_KEY_BYTES
from peer.objects.tags import MAX_NAME_LENGTH, MAX_TAGS, MAX_VALUE_LENGTH

SETTING: Final = "lifecycle"
DAY_S: Final = 86_400.0
MAX_RULES: Final = 1000
MAX_ID_LENGTH: Final = 255
MAX_DAYS: Final = 100_000
MAX_KEEP: Final = 100
_FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class Rule:
    """One rule. A field that is None does not apply. `keep` belongs to `old_days`."""

    id: str
    enabled: bool = True
    prefix: bytes = b""
    tags: Mapping[str, str] | None = None
    larger_than: int | None = None
    smaller_than: int | None = None
    days: int | None = None
    date: str | None = None
    old_days: int | None = None
    keep: int = 0
    markers: bool = False
    abort_days: int | None = None

    def covers(self, key: bytes, head: Head | None = None) -> bool:
        """Whether the rule is enabled and the key has its prefix. With `head`, tags and size must match as well."""
        if not self.enabled or not key.startswith(self.prefix):
            return False
        if head is None:
            return True
        tags = head.tags or {}
        return (
            all(tags.get(name) == value for name, value in (self.tags or {}).items())
            and (self.larger_than is None or head.size > self.larger_than)
            and (self.smaller_than is None or head.size < self.smaller_than)
        )

    def to_map(self) -> dict[str, Any]:
        conditions = {
            "prefix": self.prefix.decode() or None, "tags": dict(self.tags) if self.tags else None,
            "larger_than": self.larger_than, "smaller_than": self.smaller_than,
        }  # fmt: skip
        old = {"days": self.old_days, "keep": self.keep or None}
        document = {
            "id": self.id,
            "enabled": self.enabled,
            "filter": _without_none(conditions),
            "expire": _without_none({"days": self.days, "date": self.date}),
            "expire_old": _without_none(old) if self.old_days is not None else None,
            "expire_markers": self.markers or None,
            "abort_uploads": _without_none({"days": self.abort_days}),
        }
        return {name: value for name, value in document.items() if value is not None}


def _without_none(given: Mapping[str, Any]) -> dict[str, Any] | None:
    return {name: value for name, value in given.items() if value is not None} or None


class Lifecycle:
    """The rules of one bucket. `source` records their original form, so that S3 returns them as it got them
    (`peer.gateway.s3.subresources.lifecycle`). Tests shorten `day_s`."""

    def __init__(
        self, rules: Sequence[Rule], source: str = "", day_s: float = DAY_S, setbacks: Setbacks | None = None
    ) -> None:
        """With `setbacks`, ages are corrected for the times that the clock was set back (CLOCK-7)."""
        self.rules = tuple(rules)
        self.source = source
        self._day_us = max(1, round(day_s * 1e6))
        self._setbacks = setbacks

    def corrected_us(self, date_us: int) -> int:
        """The time from which the age of a timestamp counts."""
        return date_us if self._setbacks is None else self._setbacks.corrected_us(date_us)

    # --- serialization

    @staticmethod
    def parse(raw: object, source: str = "", *, new: bool = True) -> Lifecycle:
        """Only `new` rules are refused for a null or empty condition, so that stored ones stay readable."""
        document = _Fields("the document", raw)
        rules = document.take("rules", list)
        document.end()
        if not rules:
            raise _invalid("the document has no rules; to have none, delete the setting")
        if len(rules) > MAX_RULES:
            raise _invalid(f"there are {len(rules)} rules; a bucket has at most {MAX_RULES}")
        parsed = [_parse_rule(number, entry, new) for number, entry in enumerate(rules, 1)]
        numbers: dict[str, int] = {}
        for number, rule in enumerate(parsed, 1):
            first = numbers.setdefault(rule.id, number)
            if first != number:
                raise _invalid(f"rules {first} and {number} have the same id {rule.id!r}")
        return Lifecycle(parsed, source)

    def to_map(self) -> dict[str, Any]:
        return {"rules": [rule.to_map() for rule in self.rules]}

    def encode(self) -> bytes:
        return bytes(msgpack.packb([_FORMAT, self.to_map(), self.source]))

    @staticmethod
    def decode(content: bytes) -> Lifecycle:
        try:
            version, document, source = msgpack.unpackb(content)
            assert version == _FORMAT and type(source) is str
            return Lifecycle(Lifecycle.parse(document, new=False).rules, source)
        except (ValueError, TypeError, AssertionError, Invalid) as error:
            raise Corrupt(
                f"the lifecycle rules of a bucket cannot be read ({error}); set them again"
            ) from error

    # --- what expires

    def expiry(self, key: bytes, head: Head) -> tuple[int, str] | None:
        """Return (time in microseconds, rule id) of the current version's earliest expiry, if any."""
        times = []
        for rule in self.rules:
            if head.is_marker or not rule.covers(key, head) or head.marks_shared_folder(key):
                continue
            if rule.days is not None:
                since_us = max(head.arrived_us, fields.RETURNED.of(head.more) or 0)
                times.append((self._after(since_us, rule.days), rule.id))
            if rule.date is not None:
                times.append((_midnight_us(rule.date), rule.id))
        return min(times, default=None)

    def may_be_expired(self, key: bytes, head: Head, now_us: int) -> bool:
        """A cheap filter before `VersionsOfKey`: a row's own age is an upper bound on the time since it was replaced."""
        return self.old_expired(key, head, head.modified_us, MAX_KEEP, now_us) or (
            head.is_marker and self.marker_expired(key, head, now_us)
        )

    def old_expired(self, key: bytes, head: Head, replaced_us: int, newer: int, now_us: int) -> bool:
        """Whether an old version has expired, ignoring locks. `newer`: how many old versions of the key are newer."""
        return any(
            rule.old_days is not None
            and newer >= rule.keep
            and rule.covers(key, head)
            and self._after(max(replaced_us, head.arrived_us), rule.old_days) <= now_us
            for rule in self.rules
        )

    def marker_expired(self, key: bytes, marker: Head, now_us: int) -> bool:
        """Whether a delete marker that hides no version has expired. A rule's `date` never expires one. A rename's
        marker represents the renamed version, so it stays as long as that would have as an old version."""
        if marker.destination is not None:
            days = [
                rule.old_days for rule in self.rules if rule.old_days is not None and rule.covers(key, marker)
            ]
            if days and now_us < self._after(marker.modified_us, min(days)):
                return False
        return any(
            rule.covers(key, marker)
            and (
                rule.markers
                or (rule.days is not None and self._after(marker.modified_us, rule.days) <= now_us)
            )
            for rule in self.rules
        )

    def next_change_us(self, key: bytes, head: Head, now_us: int) -> float:
        """Return the next time at which this version's age may expire it or its predecessor. A rule's `date` is ignored."""
        times = (
            self._after(since_us, days)
            for since_us in {head.modified_us, head.arrived_us}
            for rule in self.rules
            if rule.covers(key)
            for days in (rule.days, rule.old_days)
            if days is not None
        )
        return min((at_us for at_us in times if at_us > now_us), default=inf)

    def upload_expiry(self, key: bytes, begun_us: int) -> tuple[int, str] | None:
        times = [
            (self._after(begun_us, rule.abort_days), rule.id)
            for rule in self.rules
            if rule.abort_days is not None and rule.covers(key)
        ]
        return min(times, default=None)

    def aborts(self, key: bytes, begun_us: int, now_us: int) -> bool:
        due = self.upload_expiry(key, begun_us)
        return due is not None and due[0] <= now_us

    def _after(self, since_us: int, days: int) -> int:
        """Return the first midnight that is at least `days` days after `since_us` (LIFE-1)."""
        return -(-(self.corrected_us(since_us) + days * self._day_us) // self._day_us) * self._day_us


@lru_cache(1000)
def copied_rules(text: str) -> Lifecycle:
    """Parse the JSON copy of the rules in a bucket's rights."""
    return Lifecycle.parse(json.loads(text), new=False)


class VersionsOfKey:
    """Decides which old versions of one key have expired. Pass each version to `expired` once, newest first."""

    def __init__(self, lifecycle: Lifecycle, key: bytes, now_us: int) -> None:
        self._lifecycle = lifecycle
        self._key = key
        self._now_us = now_us
        self._count = 0
        self._old = 0  # how many versions followed the latest one
        self._last: Head | None = None

    def expired(self, head: Head) -> bool:
        """The first call returns False: that version is the current one, which `Lifecycle.expiry` covers."""
        newer, self._last = self._last, head
        self._count += 1
        if newer is None:
            return False
        self._old += 1
        return self._lifecycle.old_expired(self._key, head, newer.modified_us, self._old - 1, self._now_us)

    def expired_marker(self) -> Head | None:
        """After the last version, return the key's delete marker if it is the only version and has expired."""
        last = self._last
        if self._count != 1 or last is None or not last.is_marker:
            return None
        return last if self._lifecycle.marker_expired(self._key, last, self._now_us) else None


# --- reading rules. `peer.base.lifecycle_names` translates the names of fields in these errors.


class _Fields:
    """The fields of one object in the document, taken one by one. All errors begin with `where`."""

    def __init__(self, where: str, raw: object) -> None:
        if not isinstance(raw, dict) or not all(isinstance(name, str) for name in raw):
            raise _invalid(f"{where} must be an object, as in {{}}")
        self.where = where
        self._remaining = dict(raw)
        self._known: list[str] = []

    def take(self, name: str, kind: type, check: Callable[[Any], str] = lambda _: "") -> Any:
        """Pop and validate a field. Return None if it is missing or null."""
        self._known.append(name)
        value = self._remaining.pop(name, None)
        if value is None:
            return None
        if type(value) is not kind:
            words = {
                int: "a whole number",
                str: "text",
                bool: "true or false",
                list: "a list",
                dict: "an object",
            }
            raise _invalid(f"{self.where}: {name} must be {words[kind]}")
        if problem := check(value):
            raise _invalid(f"{self.where}: {name} {problem}")
        return value

    def part(self, name: str) -> _Fields | None:
        value = self.take(name, dict)
        if value is None:
            return None
        if not value:
            raise _invalid(f"{self.where}: {name} is empty")
        return _Fields(f"{self.where}: {name}", value)

    def end(self) -> None:
        if self._remaining:
            unknown = next(iter(self._remaining))[:80]
            raise _invalid(f"{self.where} has no field {unknown!r}; it takes {', '.join(self._known)}")


def _parse_rule(number: int, raw: object, new: bool) -> Rule:
    given = _Fields(f"rule {number}", raw)
    if name := given.take("id", str, lambda value: _length(value, MAX_ID_LENGTH)):
        given.where += f" ({name!r})"
    enabled = given.take("enabled", bool)
    values: dict[str, Any] = {"id": name or f"rule-{number}", "enabled": enabled is not False}
    if part := given.part("filter"):
        prefix = part.take("prefix", str, lambda value: _bytes(value, MAX_KEY_BYTES)) or ""
        values["prefix"] = prefix.encode()
        values["tags"] = part.take("tags", dict, _tags) or None
        for size in ("larger_than", "smaller_than"):
            values[size] = part.take(size, int, lambda value: _between(value, 0, 1 << 62))
        part.end()
    if part := given.part("expire"):
        values["days"] = part.take("days", int, _days)
        if day := part.take("date", str, _date):
            values["date"] = date.fromisoformat(day).isoformat()  # it may be a week date, such as 2027-W01-1
        part.end()
    if part := given.part("expire_old"):
        values["old_days"] = part.take("days", int, _days)
        values["keep"] = part.take("keep", int, lambda value: _between(value, 0, MAX_KEEP)) or 0
        part.end()
    values["markers"] = given.take("expire_markers", bool) or False
    if part := given.part("abort_uploads"):
        values["abort_days"] = part.take("days", int, _days)
        part.end()
    given.end()
    rule = Rule(**values)
    if problem := _contradiction(rule, raw) or (new and _blank_limit(raw)):
        raise _invalid(f"{given.where}: {problem}")
    return rule


def _blank_limit(raw: Any) -> str:
    """Name a field that should limit a rule and does not. Scripts write null or "" for a variable that is unset."""
    limits = {name: raw[name] for name in ("enabled", "filter") if name in raw}
    limits |= (raw.get("filter") or {}) | (raw.get("expire_old") or {})
    for name, value in limits.items():
        if value in (None, "", {}):
            blank = "null" if value is None else "empty"
            return f"{name} is {blank}, so the rule could delete more than you mean; give a value, or leave it out"
    return ""


def _contradiction(rule: Rule, raw: Any) -> str:
    """Return why a rule's fields do not make sense together; "" if they do."""
    low, high = rule.larger_than, rule.smaller_than
    by_version = rule.tags or low is not None or high is not None
    problems = {
        "expire takes days or a date, not both": rule.days is not None and rule.date is not None,
        "expire_old needs days": "expire_old" in raw and rule.old_days is None,
        "no object is larger than larger_than and smaller than smaller_than": (
            low is not None and high is not None and high <= low + 1
        ),
        "give expire_markers or expire, not both: expire removes delete markers that hide nothing, too": (
            rule.markers and rule.days is not None
        ),
        "give expire_markers a rule of its own: as in S3, it cannot be in one that expires objects on a date": (
            rule.markers and rule.date is not None
        ),
        "filter expire_markers and abort_uploads by prefix only: delete markers and uploads have neither tags nor size": (
            bool(by_version) and (rule.markers or rule.abort_days is not None)
        ),
        "it does nothing; add expire, expire_old, expire_markers or abort_uploads": (
            (rule.days, rule.date, rule.old_days, rule.abort_days) == (None,) * 4 and not rule.markers
        ),
    }
    return next((problem for problem, holds in problems.items() if holds), "")


# Checks for `_Fields.take`. Each returns what is wrong with a value, "" if nothing is.


def _between(value: int, low: int, high: int) -> str:
    return "" if low <= value <= high else f"must be from {low} to {high}"


def _days(value: int) -> str:
    return _between(value, 1, MAX_DAYS)


def _length(value: str, high: int) -> str:
    return (
        "" if value and len(value) <= high and _is_utf8(value) else f"must be text of 1 to {high} characters"
    )


def _bytes(value: str, limit: int) -> str:
    return "" if _is_utf8(value) and len(value.encode()) <= limit else f"must be UTF-8 of up to {limit} bytes"


def _is_utf8(value: str) -> bool:
    try:
        value.encode()
    except UnicodeEncodeError:  # a lone surrogate, which JSON can hold
        return False
    return True


def _tags(value: dict[Any, Any]) -> str:
    valid = len(value) <= MAX_TAGS and all(
        type(name) is type(text) is str
        and 1 <= len(name) <= MAX_NAME_LENGTH
        and len(text) <= MAX_VALUE_LENGTH
        and _is_utf8(name + text)
        for name, text in value.items()
    )
    limit = f"names of 1 to {MAX_NAME_LENGTH} characters and values of up to {MAX_VALUE_LENGTH}"
    return "" if valid else f"must be up to {MAX_TAGS}, with {limit}"


def _date(value: str) -> str:
    try:
        if len(value) == len("2027-01-31") and date.fromisoformat(value).year >= 1970:
            return ""
    except ValueError:
        pass
    return "must be a day, as in 2027-01-31; it begins at midnight UTC"


def _midnight_us(day: str) -> int:
    return int(datetime.combine(date.fromisoformat(day), datetime.min.time(), UTC).timestamp()) * 1_000_000


def _invalid(problem: str) -> Invalid:
    return Invalid(f"lifecycle rules: {problem}", code="InvalidLifecycle")
