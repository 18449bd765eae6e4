"""Goal: what is kept beside the table of bucket settings agrees with it."""

import re
from typing import Any

import msgspec
import pytest
from msgspec.inspect import ListType, StructType, UnionType

from peer.services.bucketsettings.setting import Setting
from peer.services.bucketsettings.table import LIFECYCLE, NOTIFICATIONS, SETTINGS
from tests import ROOT

ROUTED = {one.name for one in SETTINGS if one.type}
FILTER = {"prefix": "a", "tags": {"a": "b"}, "larger_than": 1, "smaller_than": 9}
EVERY_FIELD = {
    LIFECYCLE: [
        {"id": "a", "enabled": False, "filter": FILTER, "expire": {"days": 1}, "expire_old": {"days": 2, "keep": 3}},
        {"id": "b", "enabled": False, "expire": {"date": "2030-01-31"}},
        {"id": "c", "enabled": False, "expire_markers": True, "abort_uploads": {"days": 4}},
    ],
    NOTIFICATIONS: [
        {"id": "a", "target": "t", "events": ["s3:ObjectAcl:Put"], "prefix": "p", "suffix": "s", "service": "sns"}
    ],
}  # fmt: skip


def described(kind: Any) -> set[str]:
    kind = getattr(kind, "type", kind) if type(kind).__name__ == "Metadata" else kind
    if isinstance(kind, StructType):
        return {f"{one.name}.{rest}" for one in kind.fields for rest in described(one.type) or {""}}
    inner = (
        kind.types if isinstance(kind, UnionType) else [kind.item_type] if isinstance(kind, ListType) else []
    )
    return set().union(*map(described, inner))


def used(value: Any) -> set[str]:
    if isinstance(value, dict) and value is not FILTER["tags"]:
        return {f"{name}.{rest}" for name, one in value.items() for rest in used(one) or {""}}
    return set().union(*map(used, value)) if isinstance(value, list) else set()


@pytest.mark.parametrize("setting", [one for one in SETTINGS if one.json], ids=lambda one: one.name)
def test_a_setting_with_its_own_reader_reads_the_fields_that_its_type_describes(
    setting: Setting[Any],
) -> None:
    assert setting.json is not None
    document = {"rules": EVERY_FIELD[setting]}
    assert setting.json.show(setting.json.parse(document)) == document
    assert msgspec.to_builtins(msgspec.convert(document, setting.type)) == document
    assert used(document) == described(msgspec.inspect.type_info(setting.type))


def test_the_page_names_only_settings_of_the_table() -> None:
    scripts = "".join(path.read_text() for path in (ROOT / "peer/gateway/console/web").rglob("*.js"))
    named = set(re.findall(r'\b(?:setting|setSetting)\((?!json)\w+, "([^"]+)"', scripts))
    assert named and named <= ROUTED
    assert not ROUTED & set(re.findall(r'\bat\(\w+, "([^"]+)"', scripts))


def test_the_manual_lists_every_setting() -> None:
    page = (ROOT / "docs/buckets.md").read_text()
    section = page.partition("## Settings of a bucket")[2].partition("\n## ")[0]
    assert set(re.findall(r"^\| `([a-z-]+)` \|", section, re.MULTILINE)) == ROUTED
