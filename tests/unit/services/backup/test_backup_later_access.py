"""The pure rules by which a restore to an earlier time withholds access (CATALOG-4), also against forged states."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.identity.access.policy import MAX_BYTES
from peer.identity.accounts import records
from peer.identity.accounts.providers import Provider
from peer.services.backup.catalog.accounts import KINDS
from peer.services.backup.catalog.common import to_json
from peer.services.notifications.targets import Target
from tests.support.effort import examples
from tools.restoring.access.account_rows import changed_fields, fields_of
from tools.restoring.access.account_rules import Account, narrow_accounts
from tools.restoring.access.bucket_rules import is_well_formed, narrow_bucket, narrow_rights, with_denials

ANN, TEAM = b"ann-----", b"team----"
RECORDS = {
    "user": records.User(
        ANN, "ann", "a@example.org", "", "hash", "viewer", TEAM, 1, "active", factors=("totp",)
    ),
    "tenant": records.Tenant(TEAM, "team", 1),
    "key": records.AccessKey(ANN, b"1234", b"", "laptop", 1, until_us=50),
    "proof": records.Proof(ANN, "recovery", b"", (b"a", b"b")),
    "target": Target("hook", "https://hook.example", b"", False, None, 1),
    "given": records.Reference(ANN),
    "policy": records.Policy(TEAM, "staff", "{}", 1),
    "group": records.Group(TEAM, "staff", ("staff",), 1),
    "provider": Provider("id", "https://id.example", table=(("", "*", TEAM, "team", "user", ("staff",)),)),
    "subject": records.Reference(ANN),
    "link": records.Link(
        ANN, b"id", b"", "docs", b"1", b"in/", True, "", 1, most=5, more={"receive": [9, 1, 1, []]}
    ),
}
ROWS = {kind: to_json(record._asdict()) for kind, record in RECORDS.items()}
USER = ROWS["user"]
FORGED = "forged"
ANY_JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.just(FORGED),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.just("$hex"), inner),
    max_leaves=4,
)
OPTIONAL = ("sso", "overruled", "groups", "policies", "receive", "unmapped", "must reset", "new field")


def outcomes(**later_by_kind):
    accounts = [Account(kind, row, later_by_kind.get(kind, [])) for kind, row in ROWS.items()]
    return dict(zip(ROWS, narrow_accounts(accounts), strict=True))


def narrowed(then, *later):
    (outcome,) = narrow_accounts([Account("user", then, later)])
    return outcome.row


def test_unchanged_rows_of_every_kind_come_back_as_they_were():
    assert set(ROWS) == {kind.prefix[2:-1].decode() for kind in KINDS}
    found = outcomes(**{kind: [row] for kind, row in ROWS.items()})
    assert {kind: outcome.row for kind, outcome in found.items()} == ROWS
    assert not any(outcome.withheld for outcome in found.values())


@pytest.mark.parametrize("kind", sorted(set(ROWS) - {"given", "subject"}))
@pytest.mark.parametrize("change", ["a new field", "unreadable"])
def test_what_is_not_known_to_be_harmless_counts_as_a_restriction(kind, change):
    row = ROWS[kind]
    later = {} if change == "unreadable" else row | {"more": (row["more"] or {}) | {"new field": 1}}
    assert any(outcome.withheld for outcome in outcomes(**{kind: [later]}).values())


@st.composite
def forged_rows(draw, row):
    names = st.sampled_from(sorted(row))
    more = {"more": draw(st.dictionaries(st.sampled_from(OPTIONAL), ANY_JSON, max_size=2))}
    return row | (more if draw(st.booleans()) else {}) | draw(st.dictionaries(names, ANY_JSON, max_size=2))


@settings(max_examples=examples(400), deadline=None)
@given(st.data())
def test_forged_rows_stop_nothing_and_leave_no_value(data):
    kind = data.draw(st.sampled_from(sorted(ROWS)))
    later = data.draw(st.lists(st.none() | forged_rows(ROWS[kind]), min_size=1, max_size=2))
    accounts = [Account(name, row, later if name == kind else []) for name, row in ROWS.items()]
    *found, created_later = narrow_accounts([*accounts, Account(kind, None, later)])
    assert FORGED not in repr(found) and created_later.row is None
    if link := found[-1].row:
        assert 0 <= link["used"] <= 5 and 1 <= fields_of(link)["receive"][1] <= 9


def test_a_forged_copy_of_the_earlier_row_hides_no_revocation():
    assert outcomes(key=[None, ROWS["key"]])["key"].row["more"] == {"revoked": True}


def test_a_key_or_link_that_expires_sooner_stays_out():
    for kind in ("key", "link"):
        assert outcomes(**{kind: [ROWS[kind] | {"until_us": 49}]})[kind].withheld


def test_later_uploads_count_against_an_upload_link():
    later = ROWS["link"] | {"more": {"receive": [9, 7, 3, []]}, "key": {"$hex": "61"}}
    assert outcomes(link=[later])["link"].row == ROWS["link"] | {"more": {"receive": [9, 7, 3, []]}}


def test_a_provider_stays_out_if_its_tenant_was_deleted():
    found = outcomes(tenant=[None])
    assert found["provider"].row is None and found["tenant"].row == ROWS["tenant"]


def test_a_deleted_user_does_not_get_back_a_password_that_was_changed_before():
    user = narrowed(USER, USER | {"password": "another"}, None)
    assert (user["state"], user["password"], user["email"]) == ("disabled", "", USER["email"])


def test_a_sign_in_through_a_provider_cannot_undo_what_a_restore_withholds():
    unmapped = USER | {"state": "disabled", "more": {"unmapped": True}}
    assert (
        narrowed(unmapped, None)
        == narrowed(unmapped, USER | {"state": "disabled"})
        == USER | {"state": "disabled"}
    )
    assert narrowed(unmapped, USER) == unmapped
    lowered = USER | {"role": "user", "more": {"overruled": [None, "viewer", []]}}
    assert narrowed(USER, lowered) == lowered


def test_a_plain_backup_gets_no_password_field():
    plain = {name: value for name, value in USER.items() if name != "password"}
    assert changed_fields(plain, narrowed(plain, plain | {"email": "b@example.org"})) == {
        "email",
        "must reset",
    }


# --- buckets


def policy(*rules: str) -> dict[str, str]:
    statements = [dict(zip(("Effect", "Resource"), rule.split(), strict=True)) for rule in rules]
    return {"policy": json.dumps({"Statement": statements}, separators=(",", ":"))}


def bucket(rights):
    return {"created_us": 1, "tenant": "aa", "rights": rights, "more": {}}


def test_later_denials_join_the_earlier_ones():
    assert with_denials({}, policy("Allow a", "Deny b"))["policy"] == policy("Deny b")["policy"]
    assert with_denials(policy("Deny a"), policy("Deny b"))["policy"] == policy("Deny a", "Deny b")["policy"]


@pytest.mark.parametrize(
    ("then", "trusted", "untrusted"),
    [
        (
            policy("Allow a", "Deny " + "a" * (MAX_BYTES // 2)),
            [policy("Allow a", "Deny " + "b" * (MAX_BYTES // 2))],
            [],
        ),
        (
            policy("Allow a") | {"principals of": "old"},
            [policy("Allow a", "Deny b") | {"principals of": "new"}],
            [],
        ),
        (policy("Allow a"), [], [policy("Allow a", "Deny b"), policy("Allow a")]),
    ],
    ids=["too large", "of another cluster", "untrusted"],
)
def test_a_bucket_is_closed_to_all_if_a_later_denial_cannot_be_kept(then, trusted, untrusted):
    found = narrow_bucket("docs", bucket(then), list(map(bucket, trusted)), list(map(bucket, untrusted)))
    rights = found.state["rights"]
    assert found.tenant_doubt and rights["block"] == "IgnorePublicAcls"
    assert "Allow" not in rights.get("policy", "") and "Deny b" not in rights.get("policy", "")
    assert ('"Deny"' in rights.get("policy", "")) == ('"Deny"' in then["policy"])


FORGED_TEXT = (
    ANY_JSON.map(json.dumps) | st.just(FORGED) | ANY_JSON.map(lambda one: json.dumps({"Statement": one}))
)


@settings(max_examples=examples(400), deadline=None)
@given(
    st.dictionaries(
        st.sampled_from(["policy", "acl", "block", "ownership", "cors", "principals"]),
        FORGED_TEXT,
        max_size=2,
    ),
    st.dictionaries(st.sampled_from(["notify", "sse-c blocked"]), ANY_JSON),
)
def test_forged_settings_stop_nothing_and_leave_no_value(rights, more):
    then = bucket(policy("Allow a") | {"cors": "[[1]]", "acl": "public-read"}) | {"more": {"notify": [[1]]}}
    later = bucket(rights) | {"more": more}
    assert FORGED not in repr(narrow_bucket("docs", then, [], [later if is_well_formed(later) else {}]))


def test_late_rights_revoke_but_do_not_grant():
    before = policy("Allow a", "Allow b", "Deny c")
    assert narrow_rights(before, before) == before and narrow_rights(before, {}) == {}
    assert narrow_rights(before, policy("Allow a", "Allow d", "Deny c", "Deny e")) == policy(
        "Allow a", "Deny c", "Deny e"
    )
    assert narrow_rights(before, policy("Allow a")) == {}
    assert narrow_rights({"block": "IgnorePublicAcls"}, {"acl": "public-read"}) == {
        "block": "IgnorePublicAcls"
    }
