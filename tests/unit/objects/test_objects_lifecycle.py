"""Lifecycle rules: which ones are refused with which message, and which versions expire when."""

from typing import Any

import pytest

from atoll.errors import Corrupt, Invalid
from peer.objects import fields
from peer.objects.heads import DELETE_MARKER, INLINE, Head
from peer.objects.lifecycle.rules import DAY_S, Lifecycle, VersionsOfKey

DAY = round(DAY_S * 1e6)
NOON = 20_000 * DAY + DAY // 2

FULL = {
    "rules": [
        {
            "id": "logs",
            "enabled": True,
            "filter": {
                "prefix": "logs/", "tags": {"class": "temporary"}, "larger_than": 0, "smaller_than": 1 << 20
            },
            "expire": {"days": 30},
            "expire_old": {"days": 7, "keep": 2},
        },
        {"id": "markers", "enabled": False, "expire_markers": True, "abort_uploads": {"days": 3}},
        {"id": "all", "enabled": True, "expire": {"date": "2027-01-31"}},
    ]
}  # fmt: skip


def head(
    modified_us: int, *, size: int = 10, marker: bool = False, tags: dict[str, str] | None = None
) -> Head:
    flags = DELETE_MARKER if marker else 0
    attempt = modified_us.to_bytes(20, "big")
    return Head(0 if marker else size, "e", modified_us, "", None, attempt, INLINE, b"", flags, tags)


def rules(**fields: Any) -> Lifecycle:
    return Lifecycle.parse({"rules": [fields]})


def old(lifecycle: Lifecycle, versions: list[Head], now_us: int) -> list[int]:
    """The indexes of the versions that have expired. `versions` begins with the newest one."""
    judge = VersionsOfKey(lifecycle, b"a/key", now_us)
    found = [number for number, one in enumerate(versions) if judge.expired(one)]
    return found + [versions.index(one) for one in [judge.expired_marker()] if one is not None]


# --- reading


def test_rules_read_back_as_they_were_set() -> None:
    """Goal: rules come back unchanged as JSON and from the bucket's setting, together with their original XML."""
    lifecycle = Lifecycle.parse(FULL, "<xml/>")
    assert lifecycle.to_map() == FULL
    kept = Lifecycle.decode(lifecycle.encode())
    assert (kept.rules, kept.source) == (lifecycle.rules, "<xml/>")
    short = Lifecycle.parse({"rules": [{"expire": {"days": 1}}, {"expire": {"days": 2}}]})
    assert [rule.id for rule in short.rules] == ["rule-1", "rule-2"]
    for damaged in (b"", b"\x93\x02\x80\xa0", lifecycle.encode()[:-8], b"\x93\x01\x80\xa0"):
        with pytest.raises(Corrupt, match="set them again"):
            Lifecycle.decode(damaged)


EXPIRE = {"expire": {"days": 1}}


@pytest.mark.parametrize(
    ("told", "message"),
    [
        ([], "the document must be an object"),
        ({}, "the document has no rules"),
        ({"rules": []}, "the document has no rules"),
        ({"rules": {}}, "the document: rules must be a list"),
        ({"rules": [EXPIRE], "more": 1}, "the document has no field 'more'"),
        ({"rules": [EXPIRE] * 1001}, "there are 1001 rules; a bucket has at most 1000"),
        ({"rules": [EXPIRE, "x"]}, "rule 2 must be an object"),
        ({"rules": [EXPIRE | {"id": "a"}, EXPIRE, EXPIRE | {"id": "a"}]}, "rules 1 and 3 have the same id 'a'"),
    ],
)  # fmt: skip
def test_invalid_documents_are_refused_with_the_reason(told: Any, message: str) -> None:
    with pytest.raises(Invalid) as caught:
        Lifecycle.parse(told)
    assert str(caught.value).startswith(f"lifecycle rules: {message}")
    assert (caught.value.status, caught.value.code) == (400, "InvalidLifecycle")


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({}, "it does nothing; add expire, expire_old, expire_markers or abort_uploads"),
        ({"expire": {}}, "expire is empty"),
        ({"expire": {"days": 0}}, "expire: days must be from 1 to 100000"),
        ({"expire": {"days": True}}, "expire: days must be a whole number"),
        ({"expire": {"days": 1.5}}, "expire: days must be a whole number"),
        ({"expire": {"date": "31.1.2027"}}, "expire: date must be a day, as in 2027-01-31"),
        ({"expire": {"date": "20270131"}}, "expire: date must be a day"),
        ({"expire": {"date": "2027-02-30"}}, "expire: date must be a day"),
        ({"expire": {"days": 1, "date": "2027-01-31"}}, "expire takes days or a date, not both"),
        ({"expire": {"weeks": 1}}, "expire has no field 'weeks'"),
        ({"expire_old": {"keep": 3}}, "expire_old needs days"),
        ({"expire_old": {"days": 1, "keep": 101}}, "expire_old: keep must be from 0 to 100"),
        (EXPIRE | {"enabled": "yes"}, "enabled must be true or false"),
        (EXPIRE | {"expire_markers": True}, "give expire_markers or expire, not both"),
        ({"expire": {"date": "2030-01-31"}, "expire_markers": True}, "give expire_markers a rule of its own"),
        (EXPIRE | {"filter": {"prefix": "x" * 1025}}, "filter: prefix must be UTF-8 of up to 1024 bytes"),
        (EXPIRE | {"filter": {"prefix": "\ud800"}}, "filter: prefix must be UTF-8"),
        (EXPIRE | {"filter": {"tags": {"a": 1}}}, "filter: tags must be up to 10"),
        (EXPIRE | {"filter": {"larger_than": 9, "smaller_than": 10}}, "no object is larger than larger_than"),
        ({"abort_uploads": {"days": 1}, "filter": {"tags": {"a": "b"}}}, "filter expire_markers and abort_uploads by"),
        ({"expire_markers": True, "filter": {"larger_than": 1}}, "filter expire_markers and abort_uploads by"),
    ],
)  # fmt: skip
def test_the_error_for_an_invalid_rule_names_rule_and_field(fields: dict[str, Any], message: str) -> None:
    """Goal: the message names the rule by number and id, the field, and what is allowed."""
    with pytest.raises(Invalid) as caught:
        Lifecycle.parse({"rules": [EXPIRE, {"id": "mine"} | fields]})
    assert str(caught.value).startswith(f"lifecycle rules: rule 2 ('mine'): {message}")


# --- what expires


def test_current_versions_expire_at_the_midnight_after_their_time() -> None:
    """Goal (LIFE-1): an object expires at the first midnight after its full number of days, or at the rule's date whatever
    its age. If several rules match, the earliest time counts."""
    lifecycle = rules(expire={"days": 2})
    assert lifecycle.expiry(b"k", head(NOON)) == (20_003 * DAY, "rule-1")
    assert lifecycle.expiry(b"k", head(20_000 * DAY)) == (20_002 * DAY, "rule-1")
    assert lifecycle.expiry(b"k", head(NOON, marker=True)) is None
    dated = Lifecycle.parse(
        {"rules": [{"expire": {"date": "1970-01-03"}}, {"id": "sooner", "expire": {"date": "1970-01-02"}}]}
    )
    assert dated.expiry(b"k", head(NOON)) == (DAY, "sooner")


def test_a_rule_applies_only_if_it_is_enabled_and_all_its_filters_match() -> None:
    """Goal: a rule applies only to objects that meet all of its conditions. A disabled rule applies to none."""
    lifecycle = rules(
        filter={"prefix": "ä/", "tags": {"a": "1", "b": ""}, "larger_than": 5, "smaller_than": 11},
        expire={"days": 1},
    )
    tags = {"a": "1", "b": "", "c": "more"}
    assert lifecycle.expiry("ä/k".encode(), head(NOON, tags=tags))
    for key, size, other in (
        ("a/k", 10, tags),
        ("ä/k", 5, tags),
        ("ä/k", 11, tags),
        ("ä/k", 10, None),
        ("ä/k", 10, {"a": "1"}),
        ("ä/k", 10, tags | {"a": "2"}),
    ):
        assert lifecycle.expiry(key.encode(), head(NOON, size=size, tags=other)) is None
    assert rules(enabled=False, expire={"days": 1}).expiry(b"k", head(NOON)) is None


def test_old_versions_expire_by_when_they_were_replaced() -> None:
    """Goal: an old version expires a number of days after it was replaced, whatever its own age. `expire_old` never removes
    the current version."""
    lifecycle = rules(expire_old={"days": 2})
    versions = [head(20_010 * DAY), head(20_008 * DAY), head(100 * DAY)]
    assert old(lifecycle, versions, 20_010 * DAY - 1) == []
    assert old(lifecycle, versions, 20_010 * DAY) == [2]
    assert old(lifecycle, versions, 20_012 * DAY) == [1, 2]
    assert all(lifecycle.may_be_expired(b"k", one, 20_012 * DAY) for one in versions[1:])
    assert not lifecycle.may_be_expired(b"k", versions[1], 20_010 * DAY - 1)


def test_the_newest_old_versions_are_kept() -> None:
    """Goal: `keep` counts old versions and delete markers, but not the current version."""
    lifecycle = rules(expire_old={"days": 1, "keep": 2})
    versions = [head(5 * DAY), head(4 * DAY), head(3 * DAY, marker=True), head(2 * DAY), head(DAY)]
    assert old(lifecycle, versions, NOON) == [3, 4]


def test_a_delete_marker_expires_only_if_no_older_version_is_left() -> None:
    """Goal: a delete marker without older versions goes at once by `expire_markers`, and by `expire` at the age at which
    objects do. A marker that hides a version stays."""
    marker = head(NOON, marker=True)
    for lifecycle, from_us in (
        (rules(expire_markers=True), NOON),
        (rules(expire={"days": 1}), 20_002 * DAY),
    ):
        assert old(lifecycle, [marker], from_us) == [0] and lifecycle.may_be_expired(b"k", marker, from_us)
        assert old(lifecycle, [marker, head(NOON - 1)], from_us) == []
        assert old(lifecycle, [head(NOON + 1), marker], from_us) == []
    assert old(rules(expire={"days": 1}), [marker], 20_002 * DAY - 1) == []
    assert old(rules(expire_old={"days": 1}), [marker], 30_000 * DAY) == []
    assert old(rules(expire_markers=True), [head(NOON)], 30_000 * DAY) == []


def test_unfinished_uploads_are_selected_for_abort_by_prefix_and_age() -> None:
    """Goal: `abort_uploads` selects uploads by prefix and age."""
    lifecycle = rules(filter={"prefix": "a/"}, abort_uploads={"days": 1})
    assert lifecycle.aborts(b"a/k", NOON, 20_002 * DAY)
    assert not lifecycle.aborts(b"a/k", NOON, 20_002 * DAY - 1) and not lifecycle.aborts(
        b"k", NOON, 20_002 * DAY
    )


def test_a_week_date_becomes_a_calendar_date() -> None:
    """Goal: a date in ISO's form with weeks is kept as YYYY-MM-DD, the only form that S3's answers may have."""
    assert rules(expire={"date": "2027-W01-1"}).to_map()["rules"][0]["expire"] == {"date": "2027-01-04"}


def test_the_age_of_a_version_from_a_backup_counts_from_its_restore() -> None:
    rules = Lifecycle.parse({"rules": [{"id": "a", "expire": {"days": 2}, "expire_old": {"days": 1}}]})
    restored = head(NOON - 100 * DAY)._replace(more=fields.RESTORED.into(None, NOON))
    assert rules.expiry(b"k", restored) == (NOON + 5 * DAY // 2, "a")
    due_us = NOON + 3 * DAY // 2
    assert rules.next_change_us(b"k", restored, NOON) == due_us
    assert not rules.old_expired(b"k", restored, NOON - 99 * DAY, 0, due_us - 1)
    assert rules.old_expired(b"k", restored, NOON - 99 * DAY, 0, due_us)
