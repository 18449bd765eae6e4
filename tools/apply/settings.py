"""Parses the settings in a bucket's entry, and expands their short forms."""

import json
from collections.abc import Callable, Mapping
from contextlib import nullcontext, suppress
from typing import Any, Final, NoReturn, cast

import msgspec

from atoll.base.documents import RepeatedKey, parse_json, read_each
from atoll.errors import Invalid
from peer.base.lifecycle_names import s3_names
from peer.gateway.api.arguments import decode
from peer.objects.lifecycle.rules import MAX_DAYS, Lifecycle
from peer.objects.versions.locks import Default
from peer.runtime.option import parse_time
from peer.services.bucketsettings import policies
from peer.services.bucketsettings.setting import Change, Setting
from peer.services.bucketsettings.table import (
    COMPRESSION,
    CORS,
    ENCRYPTION,
    LIFECYCLE,
    LOCK,
    NOTIFICATIONS,
    POLICY,
    SETTINGS,
    VERSIONING,
)
from tools.apply.tables import Table, as_flag, as_text, converted, error_context, suggestion, type_name
from tools.cli.data import bucket_settings
from tools.cli.data.aws_forms import Json, cors_from_aws, lifecycle_from_aws, with_cors_key
from tools.cli.data.cors_origins import cors_warnings
from tools.cli.data.lifecycle_words import lifecycle_warnings
from tools.cli.data.public_access import VERSION, public_statement
from tools.clikit.common_options import DAY_S
from tools.clikit.config_file import option_keys

DOCUMENTS: Final = {
    setting.name: setting
    for setting in SETTINGS
    if setting.type is not None and setting not in (VERSIONING, LOCK, ENCRYPTION, COMPRESSION)
}
"""Settings that the file gives in the JSON of their API routes. The others are written like their commands' options."""
SHORT_FORMS: Final = {"expire": LIFECYCLE.name, "public": POLICY.name, "notify": NOTIFICATIONS.name}
KEYS: Final = (VERSIONING.name, LOCK.name, *SHORT_FORMS, *DOCUMENTS)
_FROM_AWS: Final[Mapping[str, tuple[str, Callable[[Json], Json]]]] = {
    LIFECYCLE.name: ("Rules", lifecycle_from_aws),
    CORS.name: ("CORSRules", cors_from_aws),
}
_NOT_PREFIXES: Final = ("", "true", "false", "yes", "no", "on", "off", "read", "all")


class Ambiguous(dict[str, Any]):
    """A document with a duplicate key or a blank condition, parsed as earlier versions did. It is never written, but is
    accepted if the cluster already has it, so that the machine still starts (NAMES-3)."""

    def __init__(self, document: Json, problem: str) -> None:
        super().__init__(document)
        self.problem = problem


class Public(dict[str, Any]):
    """The short form `public`. The policy is made from `place` and the bucket's Deny statements. The document only goes
    into the entry's digest, which must not change, or the next start would apply the entry again."""

    def __init__(self, document: Json, place: str) -> None:
        super().__init__(document)
        self.place = place


class WithWarnings(dict[str, Any]):
    def __init__(self, document: Json, warnings: list[str]) -> None:
        super().__init__(document)
        self.warnings = warnings


def parse_settings(table: Table, bucket: str) -> dict[str, Any]:
    """`versioning` and `public` become flags, `lock` a flag or a retention, and DOCUMENTS JSON, or None to remove one."""
    parsed: dict[str, Any] = {}
    for short, name in SHORT_FORMS.items():
        table.at_most_one(short, name)
    for key in KEYS:
        if key not in table.values:
            continue
        value = table.values[key]
        with error_context(key):
            if key == VERSIONING.name or (key == "public" and value is False):
                parsed[key] = as_flag(value)
            elif key == LOCK.name:
                parsed[key] = _lock(value)
            else:
                name = SHORT_FORMS.get(key, key)
                parsed[name] = _document(DOCUMENTS[name], _expand(key, value, bucket), bucket)
                if key == "public":
                    parsed[name] = Public(parsed[name], "" if value is True else value)
    if parsed.get(LOCK.name) and not parsed.setdefault(VERSIONING.name, True):
        raise Invalid("a bucket with a lock keeps its versions; remove `versioning = false`")
    return parsed


def unpublishes(values: Mapping[str, Any]) -> bool:
    """Whether an entry has `website = false`, and does not itself say who may read the bucket."""
    return values.get("website", True) is None and values.keys().isdisjoint(("public", POLICY.name))


def _lock(value: Any) -> bool | Json:
    if isinstance(value, bool):
        return value
    options = {key: option_keys(bucket_settings.lock)[key] for key in Default._fields}
    if not isinstance(value, dict):
        raise Invalid(
            f'give true, or a table as in {{ mode = "governance", days = 30 }}, not {type_name(value)}'
        )
    _reject_unknown(value, options)
    given: dict[str, Any] = {"mode": "", "days": 0, "years": 0}
    for key, item in value.items():
        with error_context(key):
            given[key] = converted(options[key], item)
    return Default(**given).check()._asdict()


def _expand(key: str, value: Any, bucket: str) -> Any:
    if value is False or key not in SHORT_FORMS:
        return value
    if key == "public":
        if value is not True and (not isinstance(value, str) or value.strip().lower() in _NOT_PREFIXES):
            raise Invalid('give true or false without quotes, or the public folder, as in "site/"')
        return {
            "Version": VERSION,
            "Statement": [public_statement(bucket, "" if value is True else f"{value}*")],
        }
    if key == "notify":
        return {"rules": read_each("rule", value if isinstance(value, list) else [value], _notification)}
    if value in ("none", "never"):
        return False
    days = 0.0
    with suppress(Invalid):
        days = parse_time(value) / DAY_S if isinstance(value, str) else 0.0
    if days < 1 or days % 1:
        raise Invalid('give whole days in quotes, as in "30d", or "never"')
    if days > MAX_DAYS:
        raise Invalid(f'give at most {MAX_DAYS} days, or "never"')
    return expiry_rules(int(days))


def expiry_rules(days: int) -> Json:
    """What the short form `expire` stands for."""
    return {"rules": [{"id": "expire", "enabled": True, "expire": {"days": days}}]}


def _notification(given: Any) -> Json:
    if not isinstance(given, dict) or "to" not in given:
        raise Invalid('give tables as in [{ to = "hooks", events = "put", suffix = ".jpg" }]')
    _reject_unknown(given, ("to", "events", "prefix", "suffix"))
    events = given.get("events", option_keys(bucket_settings.notify)["events"].default)
    with error_context("events"):
        listed = ",".join(map(as_text, events if isinstance(events, list) else [events]))
        rule: dict[str, Any] = {"events": bucket_settings.events_in(listed)}
    for key, field in (("to", "target"), ("prefix", "prefix"), ("suffix", "suffix")):
        with error_context(key):
            rule[field] = as_text(given.get(key, ""))
    return rule


def _reject_unknown(given: Json, known: Any) -> None:
    for key in given:
        if key not in known:
            raise Invalid(f"{key} is unknown; {suggestion(key, known)}")


def _document(setting: Setting[Any], given: Any, bucket: str) -> Json | None:
    if given is False:
        if setting.delete is not None:
            return None
        given = {"rules": []}
    text, problem = given if isinstance(given, str) else json.dumps(given, default=str), ""
    try:
        given = parse_json(text, "this text", show_line=True)
        if setting is POLICY and isinstance(given, dict) and isinstance(given.get("policy"), str):
            parse_json(given["policy"], "the policy")
    except RepeatedKey as error:
        given, problem = json.loads(text), str(error)
    if setting is CORS:
        given = with_cors_key(given)
    if not isinstance(given, dict):
        raise Invalid(
            f"give a table, a text with a JSON object, or false to remove it, not {type_name(given)}"
        )
    if is_aws := setting.name in _FROM_AWS and _FROM_AWS[setting.name][0] in given:
        given = _FROM_AWS[setting.name][1](given)
    if setting is POLICY and "policy" not in given:
        given = {"policy": json.dumps(given)}
    with s3_names() if is_aws else nullcontext():
        try:
            value = setting.json.parse(given) if setting.json else decode(given, setting.type, "the document")
        except Invalid as error:
            if setting is not LIFECYCLE:
                raise
            value, problem = Lifecycle.parse(given, new=False), str(error)
    _check(setting, value, bucket)
    shown: Json = setting.json.show(value) if setting.json else msgspec.to_builtins(value)
    if setting is CORS and (warnings := list(cors_warnings(shown))):
        shown = WithWarnings(shown, warnings)
    if setting is LIFECYCLE and (warnings := list(lifecycle_warnings(shown))):
        shown = WithWarnings(shown, warnings)
    return Ambiguous(shown, problem) if problem else shown


class _NeedsCluster(Exception):
    """Stops a check at its first use of the cluster."""


class _NoCluster:
    def __getattr__(self, name: str) -> NoReturn:
        raise _NeedsCluster


def _check(setting: Setting[Any], value: Any, bucket: str) -> None:
    """Run the peers' own check up to where it needs a cluster."""
    if setting is POLICY:  # its check begins with the cluster's users
        policies.checked(value.policy, bucket, new=False)
        return
    with suppress(_NeedsCluster, StopIteration):
        next(setting.check(value, cast(Change, _NoCluster())).__await__())
