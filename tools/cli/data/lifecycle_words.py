"""Says what lifecycle rules will delete, for the commands that set them."""

from collections.abc import Iterator

from tools.cli.data.aws_forms import Json
from tools.clikit.output import count_text, size_text
from tools.clikit.prefixes import filter_warnings


def deletions(lifecycle: Json, versioned: bool | None) -> Iterator[str]:
    """A sentence for each deletion by an enabled rule of a valid document. `versioned` is None if it is unknown."""
    effect = {True: "; they become old versions", False: "; they cannot be restored", None: ""}[versioned]
    for number, rule in enumerate(lifecycle["rules"], 1):
        if rule.get("enabled") is False:
            continue
        start = f"rule {rule.get('id') or f'rule-{number}'!r} will delete"
        only = " and ".join(conditions(rule.get("filter") or {}))
        objects = f"objects ({only})" if only else "ALL objects in the bucket"
        expire = rule.get("expire") or {}
        if days := expire.get("days"):
            yield f"{start} {objects} once they are {count_text(days, 'day')} old{effect}"
        if date := expire.get("date"):
            yield f"{start} {objects} from {date} on, new ones too{effect}"
        if old := rule.get("expire_old"):
            kept = f", except the newest {old['keep']} of each" if old.get("keep") else ""
            yield f"{start} old versions of {objects} {count_text(old['days'], 'day')} after they were replaced{kept}"


def deletions_if_suspended(lifecycle: Json) -> Iterator[str]:
    """The deletions that suspending versioning makes final."""
    return deletions({"rules": [rule | {"expire_old": None} for rule in lifecycle["rules"]]}, versioned=False)


def lifecycle_warnings(lifecycle: Json) -> Iterator[str]:
    for rule in lifecycle["rules"]:
        yield from filter_warnings((rule.get("filter") or {}).get("prefix") or "")


def conditions(given: Json) -> Iterator[str]:
    """The conditions of a rule's filter."""
    if prefix := given.get("prefix"):
        yield f"keys that begin with {prefix}"
    yield from (f"tag {name}={value}" for name, value in (given.get("tags") or {}).items())
    for bound in ("larger", "smaller"):
        if (size := given.get(f"{bound}_than")) is not None:
            yield f"{bound} than {size_text(size)}"
