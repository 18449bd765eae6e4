"""Notification rules, which are stored in the bucket's record.

A rule names a target, which an operator has allowed (`peer.services.notifications.targets`), and the changes of objects
that are reported to it, by S3's names for them. At most one rule of a bucket matches a change, as in S3.

Every peer must obey the rules, so a change of them raises the bucket's generation (BUCKET-3). Once it is answered, all
further changes of objects are reported by the new rules, whichever peer makes them. Buckets without rules have no field
for them.
"""

import hashlib
import re
from collections.abc import Iterable, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

import msgpack

from atoll.errors import Invalid, invalid_argument
from peer.objects.heads import Bucket

RULES: Final = "notify"
"""The optional field of a bucket's record that holds its rules."""
MAX_RULES: Final = 100
MAX_BYTES: Final = 16 << 10
"""The limit for all rules of a bucket together. Every peer that uses the bucket keeps them in memory."""
MAX_ID_LENGTH: Final = 255
KEY_BYTES: Final = 1024

CREATED, REMOVED, EXPIRED = "s3:ObjectCreated", "s3:ObjectRemoved", "s3:LifecycleExpiration"
TAGGED, ACL_SET = "s3:ObjectTagging", "s3:ObjectAcl"
PUT, POST, COPY, COMPLETE = "Put", "Post", "Copy", "CompleteMultipartUpload"
DELETE, MARKER = "Delete", "DeleteMarkerCreated"
KINDS: Final = {
    CREATED: (PUT, POST, COPY, COMPLETE),
    REMOVED: (DELETE, MARKER),
    EXPIRED: (DELETE, MARKER),
    TAGGED: (PUT, DELETE),
    ACL_SET: (PUT,),
}
"""The changes that can be reported, by family. `FAMILY:*` stands for all changes of a family."""
QUEUE, TOPIC, FUNCTION = "sqs", "sns", "lambda"
"""What S3's clients call a target. Atoll treats all three alike, and returns the word that the client used."""
TARGET: Final = re.compile("[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?")


class Rule(NamedTuple):
    id: str
    target: str
    events: tuple[str, ...]
    """As the client named them: `s3:ObjectCreated:Put`, or `s3:ObjectCreated:*`."""
    prefix: str = ""
    suffix: str = ""
    service: str = QUEUE

    def fits(self, event: str, key: bytes) -> bool:
        return (
            (event in self.events or f"{event.rpartition(':')[0]}:*" in self.events)
            and key.startswith(self.prefix.encode())
            and key.endswith(self.suffix.encode())
        )

    def to_map(self) -> dict[str, Any]:
        entry = {"id": self.id, "target": self.target, "events": list(self.events)}
        entry |= {name: value for name in ("prefix", "suffix") if (value := getattr(self, name))}
        return entry if self.service == QUEUE else entry | {"service": self.service}


def rules_of(bucket: Bucket) -> Sequence[Rule]:
    return loaded(None if bucket.more is None else bucket.more.get(RULES))


def stored(rules: Sequence[Rule]) -> list[Any] | None:
    """Return the rules as the field RULES holds them; None if there are none."""
    return [[id, target, list(events), *rest] for id, target, events, *rest in rules] or None


def loaded(field: list[Any] | None) -> Sequence[Rule]:
    return [Rule(id, target, tuple(events), *rest) for id, target, events, *rest in field or ()]


def to_map(rules: Sequence[Rule]) -> dict[str, Any]:
    return {"rules": [rule.to_map() for rule in rules]}


# --- which rules are valid


def parse(doc: object) -> list[Rule]:
    """Parse a JSON document. This checks only fields and types; `check` validates the values."""
    if not isinstance(doc, dict) or doc.keys() != {"rules"} or not isinstance(doc["rules"], list):
        raise _invalid(
            'they are an object like {"rules": [{"target": "NAME", "events": ["s3:ObjectCreated:*"]}]}'
        )
    _check_count(doc["rules"])
    return [_parse_rule(number, entry) for number, entry in enumerate(doc["rules"], 1)]


def _check_count(rules: Sequence[object]) -> None:
    if len(rules) > MAX_RULES:
        raise _invalid(f"there are {len(rules)} rules; a bucket has at most {MAX_RULES}")


def _parse_rule(number: int, entry: object) -> Rule:
    known = ("id", "target", "events", "prefix", "suffix", "service")
    if not isinstance(entry, dict) or (unknown := entry.keys() - known):
        what = f"the unknown field {min(unknown)!r}" if isinstance(entry, dict) else "no fields"
        raise _invalid(f"rule {number} has {what[:80]}; it takes {', '.join(known)}")
    events = entry.get("events")
    texts: dict[str, Any] = {"target": entry.get("target")}
    texts["id"] = entry.get("id") or ""
    texts |= {name: entry.get(name, "") for name in ("prefix", "suffix")}  # null must not match all objects
    texts["service"] = entry.get("service", QUEUE)
    if not isinstance(events, list) or not all(type(text) is str for text in (*events, *texts.values())):
        raise _invalid(f"rule {number} needs a target and a list of events; all other fields are texts")
    rule = Rule(events=tuple(events), **texts)
    return rule._replace(id=rule.id or id_of(rule))


def id_of(rule: Rule) -> str:
    """Derive a default id from the rule's content, so that equal rules have equal ids."""
    return hashlib.sha256(repr(rule._replace(id="")).encode("utf-8", "surrogatepass")).hexdigest()[:16]


def check(rules: Sequence[Rule]) -> None:
    """Validate the rules. This does not check whether their targets exist."""
    _check_count(rules)
    for rule in rules:
        if mistake := _mistake_in(rule):
            raise _invalid(f"the rule for {_describe(rule)}: {mistake}")
    if len({rule.id for rule in rules}) < len(rules):
        raise _invalid("two rules have the same id")
    if len(msgpack.packb([list(rule) for rule in rules])) > MAX_BYTES:
        raise _invalid(f"they take more than {MAX_BYTES:,} bytes in all")
    changes = [(rule, _expand_wildcards(rule.events)) for rule in rules]
    for (first, these), (second, those) in combinations(changes, 2):
        if not these.isdisjoint(those) and _filters_overlap(first, second):
            raise _invalid(
                f"those for {_describe(first)} and for {_describe(second)} match the same change of an object;"
                " give them prefixes, suffixes or events that do not overlap"
            )


def _describe(rule: Rule) -> str:
    """Describe a rule for error messages. Its id would not help, because clients need not give one."""
    return f"{repr(rule.target[:80])[1:-1]} (keys {f'{rule.prefix[:80]}*{rule.suffix[:80]}'!r})"


def _mistake_in(rule: Rule) -> str:
    if not 0 < len(rule.id) <= MAX_ID_LENGTH:
        return f"an id has 1 to {MAX_ID_LENGTH} characters"
    if TARGET.fullmatch(rule.target) is None:
        return f"{rule.target[:80]!r} is not a valid target name; use lower-case letters, digits and hyphens"
    if rule.service not in (QUEUE, TOPIC, FUNCTION):
        return f"service must be {QUEUE}, {TOPIC} or {FUNCTION}"
    if not rule.events:
        return f"it has no events; name one, such as {CREATED}:*"
    for event in rule.events:
        family, _, member = event.rpartition(":")
        if member not in (*KINDS.get(family, ()), *(("*",) if family in KINDS else ())):
            known = ", ".join(f"{family}:*" for family in KINDS)
            return f"{event[:80]!r} is no known event; use {known}, or one of their members"
    for what in (rule.id, rule.prefix, rule.suffix):
        try:
            size = len(what.encode())
        except UnicodeEncodeError:
            return "its id, prefix or suffix is not valid Unicode"
        if size > KEY_BYTES:
            return f"a prefix or suffix has at most {KEY_BYTES} bytes"
    return ""


def _filters_overlap(first: Rule, second: Rule) -> bool:
    return (first.prefix.startswith(second.prefix) or second.prefix.startswith(first.prefix)) and (
        first.suffix.endswith(second.suffix) or second.suffix.endswith(first.suffix)
    )


def _expand_wildcards(events: Iterable[str]) -> set[str]:
    expanded: set[str] = set()
    for event in events:
        family, _, member = event.rpartition(":")
        expanded |= {f"{family}:{name}" for name in (KINDS[family] if member == "*" else (member,))}
    return expanded


def _invalid(why: str) -> Invalid:
    return invalid_argument(f"these rules for notifications cannot be set: {why}")
