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
        "abort_uploads": {"days": 3}                    uploads in parts that were never completed
    }]}

LIFE-1  Nothing expires before the full time of its rule has passed, so ages are rounded up to the next midnight (UTC).
    The age of an old version counts from the moment in which it was replaced.
LIFE-2  Each rule is carried out independently of the others: no rule keeps what another one lets expire.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime
from math import inf
from typing import Any, Final

import msgpack

from peer.errors import Corrupt, Invalid
from peer.objects.heads import Head
from peer.objects.names import MAX_KEY_BYTES
from peer.objects.tags import MOST as TAGS_MOST
from peer.objects.tags import NAME_CHARACTERS, VALUE_CHARACTERS

SETTING: Final = "lifecycle"
DAY_S: Final = 86_400.0
RULES_MOST: Final = 1000
ID_MOST: Final = 255
DAYS_MOST: Final = 100_000
KEEP_MOST: Final = 100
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
        """Return the rule as the API shows it, without fields that do not apply."""
        conditions = {
            "prefix": self.prefix.decode() or None, "tags": dict(self.tags) if self.tags else None,
            "larger_than": self.larger_than, "smaller_than": self.smaller_than,
        }  # fmt: skip
        old = {"days": self.old_days, "keep": self.keep or None}
        told = {
            "id": self.id,
            "enabled": self.enabled,
            "filter": _given(conditions),
            "expire": _given({"days": self.days, "date": self.date}),
            "expire_old": _given(old) if self.old_days is not None else None,
            "expire_markers": self.markers or None,
            "abort_uploads": _given({"days": self.abort_days}),
        }
        return {name: value for name, value in told.items() if value is not None}


def _given(fields: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return the fields that are not None; None if there are none."""
    return {name: value for name, value in fields.items() if value is not None} or None


class Lifecycle:
    """The rules of one bucket. `source`: notes on the form of each rule, so that S3 returns the rules as it got them
    (`peer.s3.subresources.lifecycle`).

    `day_s`: the length of a day, which tests shorten.
    """

    def __init__(self, rules: Sequence[Rule], source: str = "", day_s: float = DAY_S) -> None:
        self.rules = tuple(rules)
        self.source = source
        self._day_us = max(1, round(day_s * 1e6))
        self.corrected_us: Callable[[int], int] = lambda date_us: date_us
        """The time from which the age of something with this date counts (CLOCK-7)."""

    # --- as text

    @staticmethod
    def parse(told: object, source: str = "") -> Lifecycle:
        """Read the rules in the decoded JSON document `told`. Raises Invalid, which names the rule and what is wrong
        with it; also if there is no rule, or more than RULES_MOST."""
        document = _Fields("the document", told)
        rules = document.take("rules", list)
        document.end()
        if not rules:
            raise _wrong("the document has no rules; to have none, delete the setting")
        if len(rules) > RULES_MOST:
            raise _wrong(f"there are {len(rules)} rules; a bucket has at most {RULES_MOST}")
        found = [_rule(number, one) for number, one in enumerate(rules, 1)]
        known: dict[str, int] = {}
        for number, rule in enumerate(found, 1):
            first = known.setdefault(rule.id, number)
            if first != number:
                raise _wrong(f"rules {first} and {number} have the same id {rule.id!r}")
        return Lifecycle(found, source)

    def to_map(self) -> dict[str, Any]:
        """Return the JSON document that `parse` takes."""
        return {"rules": [rule.to_map() for rule in self.rules]}

    def encode(self) -> bytes:
        """Return the content of the bucket's setting."""
        return bytes(msgpack.packb([_FORMAT, self.to_map(), self.source]))

    @staticmethod
    def decode(content: bytes, day_s: float = DAY_S) -> Lifecycle:
        """Read the content of a setting. Raises Corrupt for anything that `encode` does not write."""
        try:
            version, told, source = msgpack.unpackb(content)
            assert version == _FORMAT and type(source) is str
            return Lifecycle(Lifecycle.parse(told).rules, source, day_s)
        except (ValueError, TypeError, AssertionError, Invalid) as error:
            raise Corrupt(
                f"the lifecycle rules of a bucket cannot be read ({error}); set them again"
            ) from error

    # --- what expires

    def expiry(self, key: bytes, head: Head) -> tuple[int, str] | None:
        """Return when the current version expires, in microseconds since 1970, and the id of the rule that expires it
        first; None if it does not, and for a delete marker."""
        times = []
        for rule in self.rules:
            if head.is_marker or not rule.covers(key, head):
                continue
            if rule.days is not None:
                times.append((self._after(head.modified_us, rule.days), rule.id))
            if rule.date is not None:
                times.append((_midnight_us(rule.date), rule.id))
        return min(times, default=None)

    def may_be_expired(self, key: bytes, head: Head, now_us: int) -> bool:
        """Whether `VersionsOfKey` might find this row of history expired, whatever other versions there are. The row is
        judged by its own age, which is greater than the time since it was replaced."""
        return self.old_expired(key, head, head.modified_us, KEEP_MOST, now_us) or (
            head.is_marker and self.marker_expired(key, head, now_us)
        )

    def old_expired(self, key: bytes, head: Head, replaced_us: int, newer: int, now_us: int) -> bool:
        """Whether the old version `head` has expired. `replaced_us`: when it was replaced. `newer`: how many old
        versions of the key are newer. Locks are not considered."""
        return any(
            rule.old_days is not None
            and newer >= rule.keep
            and rule.covers(key, head)
            and self._after(replaced_us, rule.old_days) <= now_us
            for rule in self.rules
        )

    def marker_expired(self, key: bytes, marker: Head, now_us: int) -> bool:
        """Whether a delete marker that hides no version has expired: at once under a rule with `markers`, or after the
        `days` of a rule. A rule's `date` expires no marker. That of a rename stands for the version that left, and stays
        as long as a rule would have kept that."""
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
        """The next time after `now_us` at which the age of this version may let it expire, or the version that it has
        replaced; infinite if there is none. `expiry` judges the dates of rules."""
        times = (
            self._after(head.modified_us, days)
            for rule in self.rules
            if rule.covers(key)
            for days in (rule.days, rule.old_days)
            if days is not None
        )
        return min((at_us for at_us in times if at_us > now_us), default=inf)

    def abortion(self, key: bytes, begun_us: int) -> tuple[int, str] | None:
        """Return when an unfinished upload that was begun at `begun_us` expires, and the id of the rule that expires it
        first; None if it does not."""
        times = [
            (self._after(begun_us, rule.abort_days), rule.id)
            for rule in self.rules
            if rule.abort_days is not None and rule.covers(key)
        ]
        return min(times, default=None)

    def aborts(self, key: bytes, begun_us: int, now_us: int) -> bool:
        """Whether an unfinished upload that was begun at `begun_us` has expired."""
        due = self.abortion(key, begun_us)
        return due is not None and due[0] <= now_us

    def _after(self, since_us: int, days: int) -> int:
        """Return the first midnight that is at least `days` days after `since_us` (LIFE-1)."""
        return -(-(self.corrected_us(since_us) + days * self._day_us) // self._day_us) * self._day_us


class VersionsOfKey:
    """Judges the versions of one key. They are passed to `expired` one by one, newest first."""

    def __init__(self, lifecycle: Lifecycle, key: bytes, now_us: int) -> None:
        """`now_us`: the time at which expiry is judged, in microseconds since 1970."""
        self._lifecycle = lifecycle
        self._key = key
        self._now_us = now_us
        self._told = 0  # how many versions were judged
        self._old = 0  # how many versions followed the latest one
        self._last: Head | None = None

    def expired(self, head: Head) -> bool:
        """Take the next version, and return whether it has expired as an old version. Call it once for each. The first
        call returns False: that version is the latest, which `Lifecycle.expiry` judges."""
        newer, self._last = self._last, head
        self._told += 1
        if newer is None:
            return False
        self._old += 1
        return self._lifecycle.old_expired(self._key, head, newer.modified_us, self._old - 1, self._now_us)

    def useless(self) -> Head | None:
        """Return the key's delete marker if it is the only version and has expired, else None. Call it after all
        versions were passed to `expired`."""
        last = self._last
        if self._told != 1 or last is None or not last.is_marker:
            return None
        return last if self._lifecycle.marker_expired(self._key, last, self._now_us) else None


# --- reading rules


class _Fields:
    """The fields of one object in the document, taken one by one. All errors begin with `where`."""

    def __init__(self, where: str, told: object) -> None:
        """Raises Invalid if `told` is not a JSON object."""
        if not isinstance(told, dict) or not all(isinstance(name, str) for name in told):
            raise _wrong(f"{where} must be an object, as in {{}}")
        self.where = where
        self._told = dict(told)

    def take(self, name: str, kind: type, check: Callable[[Any], str] = lambda _: "") -> Any:
        """Remove a field and return its value, None if it is missing or null. `check` returns what is wrong with the
        value, or "". Raises Invalid."""
        value = self._told.pop(name, None)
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
            raise _wrong(f"{self.where}: {name} must be {words[kind]}")
        if problem := check(value):
            raise _wrong(f"{self.where}: {name} {problem}")
        return value

    def part(self, name: str) -> _Fields | None:
        """Remove a field that is an object, and return its own fields; None if it is missing. Raises Invalid, also if
        the object is empty."""
        value = self.take(name, dict)
        if value is None:
            return None
        if not value:
            raise _wrong(f"{self.where}: {name} is empty")
        return _Fields(f"{self.where}: {name}", value)

    def end(self) -> None:
        """Raises Invalid if there is a field that was not taken, as it is unknown."""
        if self._told:
            raise _wrong(f"{self.where} has no field {next(iter(self._told))[:80]!r}")


def _rule(number: int, told: object) -> Rule:
    """Read one rule of a document. `number`: its position, from 1, for errors and for its default id. Raises
    Invalid."""
    fields = _Fields(f"rule {number}", told)
    name = fields.take("id", str, lambda value: _length(value, ID_MOST)) or f"rule-{number}"
    fields.where = f"rule {number} ({name!r})"
    enabled = fields.take("enabled", bool)
    known: dict[str, Any] = {"id": name, "enabled": enabled is not False}
    if part := fields.part("filter"):
        prefix = part.take("prefix", str, lambda value: _bytes(value, MAX_KEY_BYTES)) or ""
        known["prefix"] = prefix.encode()
        known["tags"] = part.take("tags", dict, _tags) or None
        for size in ("larger_than", "smaller_than"):
            known[size] = part.take(size, int, lambda value: _between(value, 0, 1 << 62))
        part.end()
    if part := fields.part("expire"):
        known["days"] = part.take("days", int, _days)
        if day := part.take("date", str, _date):
            known["date"] = date.fromisoformat(day).isoformat()  # it may be a week date, such as 2027-W01-1
        part.end()
    if part := fields.part("expire_old"):
        known["old_days"] = part.take("days", int, _days)
        known["keep"] = part.take("keep", int, lambda value: _between(value, 0, KEEP_MOST)) or 0
        part.end()
    known["markers"] = fields.take("expire_markers", bool) or False
    if part := fields.part("abort_uploads"):
        known["abort_days"] = part.take("days", int, _days)
        part.end()
    fields.end()
    rule = Rule(**known)
    if problem := _contradiction(rule, told):
        raise _wrong(f"{fields.where}: {problem}")
    return rule


def _contradiction(rule: Rule, told: Any) -> str:
    """Return why the fields of a rule do not make sense together, as when it has no action; "" if they do. `told`: the
    rule's JSON object."""
    low, high = rule.larger_than, rule.smaller_than
    by_version = rule.tags or low is not None or high is not None
    problems = {
        "expire takes days or a date, not both": rule.days is not None and rule.date is not None,
        "expire_old needs days": "expire_old" in told and rule.old_days is None,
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


def _between(value: int, least: int, most: int) -> str:
    """What is wrong with a number that must be from `least` to `most`; "" if nothing is."""
    return "" if least <= value <= most else f"must be from {least} to {most}"


def _days(value: int) -> str:
    """What is wrong with a number of days, which must be from 1 to DAYS_MOST; "" if nothing is."""
    return _between(value, 1, DAYS_MOST)


def _length(value: str, most: int) -> str:
    """What is wrong with a text that must be valid Unicode of 1 to `most` characters; "" if nothing is."""
    return (
        "" if value and len(value) <= most and _is_text(value) else f"must be text of 1 to {most} characters"
    )


def _bytes(value: str, most: int) -> str:
    """What is wrong with a text that must be UTF-8 of up to `most` bytes; "" if nothing is."""
    return "" if _is_text(value) and len(value.encode()) <= most else f"must be UTF-8 of up to {most} bytes"


def _is_text(value: str) -> bool:
    """Whether the text can be encoded as UTF-8."""
    try:
        value.encode()
    except UnicodeEncodeError:  # a lone surrogate, which JSON can hold
        return False
    return True


def _tags(value: dict[Any, Any]) -> str:
    """What is wrong with the tags of a filter; "" if nothing is."""
    fine = len(value) <= TAGS_MOST and all(
        type(name) is type(text) is str
        and 1 <= len(name) <= NAME_CHARACTERS
        and len(text) <= VALUE_CHARACTERS
        and _is_text(name + text)
        for name, text in value.items()
    )
    most = f"names of 1 to {NAME_CHARACTERS} characters and values of up to {VALUE_CHARACTERS}"
    return "" if fine else f"must be up to {TAGS_MOST}, with {most}"


def _date(value: str) -> str:
    """What is wrong with a date, which must be an ISO date of ten characters, in 1970 or later; "" if nothing is."""
    try:
        if len(value) == len("2027-01-31") and date.fromisoformat(value).year >= 1970:
            return ""
    except ValueError:
        pass
    return "must be a day, as in 2027-01-31; it begins at midnight UTC"


def _midnight_us(day: str) -> int:
    """Return when a day such as 2027-01-31 begins (UTC), in microseconds since 1970."""
    return int(datetime.combine(date.fromisoformat(day), datetime.min.time(), UTC).timestamp()) * 1_000_000


def _wrong(problem: str) -> Invalid:
    """The error (InvalidLifecycle) for rules that have this problem."""
    return Invalid(f"lifecycle rules: {problem}", code="InvalidLifecycle")
