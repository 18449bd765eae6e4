"""What `atoll import` does with a bucket's settings: never more access than at the source, and no difference unsaid."""

import asyncio
import json
from contextlib import closing
from hashlib import sha256
from typing import Any
from unittest.mock import Mock

import pytest

from atoll.errors import Conflict
from tests.support.accounts.world import accounts_of
from tests.support.importing.world import Store, both, moved, new, old
from tests.support.s3.inside import HOST, request_of
from tools.cli.data.import_command import Import
from tools.importing.plan import bucket_exists, plan

__all__ = ["both", "new", "old"]
Said = pytest.CaptureFixture[str]
BOX = {"Bucket": "box"}
PUBLIC = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}
RULE = {"ID": "day", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
SWITCHES = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
DENIED = 403, b"<Error><Code>AccessDenied</Code></Error>"


@pytest.fixture(autouse=True)
def box(old: Store) -> None:
    old.create("box")
    old.put("box", "k")


def policy(*statements: Any) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def is_public(store: Store, key: str = "k") -> bool:
    return store.port.send(request_of("GET", f"/box/{key}", {"Host": HOST}, b"")).status == 200


@pytest.mark.parametrize("begun", [False, True])
def test_a_public_access_block_arrives_with_its_policy(old: Store, new: Store, begun: bool) -> None:
    """Goal: a policy that a block switches off makes no copy public, also in an import that 0.7 has begun."""
    old.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC))
    block = dict.fromkeys(SWITCHES, True)
    old.ask("put_public_access_block", **BOX, PublicAccessBlockConfiguration=block)
    if begun:
        new.create("box")
        new.put("box", "k")
        new.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC))
    assert moved(old, new, "box") == 0 and not is_public(new)
    assert new.ask("get_public_access_block", **BOX)["PublicAccessBlockConfiguration"] == block


@pytest.mark.parametrize("hidden", ["publicAccessBlock", "policy"])
def test_nothing_is_granted_unless_all_restrictions_arrive(old: Store, new: Store, hidden: str) -> None:
    """Goal: if the block cannot be read, or Atoll refuses a Deny, neither the policy nor an ACL makes the copy public."""
    old.put("box", "k", ACL="public-read")
    old.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC))
    deny = PUBLIC | {"Effect": "Deny", "Condition": {"StringNotEquals": {"aws:SourceVpc": "ours"}}}
    answer = (200, policy(PUBLIC, deny).encode()) if hidden == "policy" else DENIED
    old.meddle = lambda method, path: answer if f"?{hidden}" in path else None
    assert moved(old, new, "box") == 7 and new.keys("box") == {"k": 5} and not is_public(new)


def test_settings_stay_out_of_a_bucket_with_other_objects(old: Store, new: Store, capsys: Said) -> None:
    """Goal: a client's object becomes neither public nor expires. A dry run says so, too."""
    old.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC))
    old.ask("put_bucket_lifecycle_configuration", **BOX, LifecycleConfiguration={"Rules": [RULE]})
    new.create("box")
    new.put("box", "payroll.xls")
    wanted = ("box", "box", "")
    with closing(Import(old.place, new.place, 2, None)) as work:
        assert work.look(wanted, *plan(old.place, new.place, [wanted], 2))
    assert list(new.keys("box")) == ["payroll.xls"]
    foretold = capsys.readouterr().err
    assert moved(old, new, "box") == 7 and not is_public(new, "payroll.xls")
    assert not new.place.find("get_bucket_lifecycle_configuration", "box")
    for said in (foretold, capsys.readouterr().err):
        assert all(word in said for word in ("not copied: policy", "not copied: lifecycle", "payroll.xls"))


def test_a_recorded_mark_lets_settings_follow_the_source(old: Store, new: Store) -> None:
    """Goal: the mark keeps its format, is not taken from the source, and holds when clients have stored objects."""
    old.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC))
    old.ask("put_bucket_tagging", **BOX, Tagging={"TagSet": [{"Key": "atoll-import", "Value": "1 other"}]})
    assert moved(old, new, "box") == 0 and is_public(new)
    tags = {tag["Key"]: tag["Value"] for tag in new.ask("get_bucket_tagging", **BOX)["TagSet"]}
    assert tags.pop("atoll-import") == "1 a4dd013f29cc2252 policy=f0671d3c"
    assert list(tags) == [f"atoll-import-{sha256(b'box/').hexdigest()[:8]}-0"]
    new.put("box", "ours")
    old.ask("delete_bucket_policy", **BOX)
    assert moved(old, new, "box") == 7 and not is_public(new)


@pytest.mark.parametrize("widened", ["allow", "deny", "block"])
def test_a_later_run_opens_no_bucket(old: Store, new: Store, capsys: Said, widened: str) -> None:
    """Goal: clients may have stored objects meanwhile, which the source's new settings were not meant for."""
    if widened != "allow":
        deny = [PUBLIC | {"Effect": "Deny", "Resource": "arn:aws:s3:::box/ours"}] if widened == "deny" else []
        old.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC, *deny))
    if widened == "block":
        old.ask(
            "put_public_access_block", **BOX, PublicAccessBlockConfiguration=dict.fromkeys(SWITCHES, True)
        )
    assert moved(old, new, "box") == 0
    new.put("box", "ours")
    old.ask("delete_public_access_block", **BOX)
    old.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC))
    assert moved(old, new, "box") == 7 and not is_public(new, "ours")
    assert "what would give more access to box" in capsys.readouterr().err


@pytest.mark.parametrize("only_mark", [False, True])
def test_an_import_without_its_checkpoint_counts_as_complete(
    old: Store, new: Store, capsys: Said, only_mark: bool
) -> None:
    """Goal: nothing returns after a client has replaced the tags, or after 0.35, which left only the mark."""
    old.put("box", "gone")
    old.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC))
    assert moved(old, new, "box") == 0
    mark = [tag for tag in new.ask("get_bucket_tagging", **BOX)["TagSet"] if tag["Key"] == "atoll-import"]
    new.ask(
        "put_bucket_tagging", **BOX, Tagging={"TagSet": mark if only_mark else [{"Key": "a", "Value": "b"}]}
    )
    new.ask("delete_bucket_policy", **BOX)
    kept = set() if only_mark else {"k"}
    for key in {"gone", "k"} - kept:
        new.ask("delete_object", **BOX, Key=key)
    assert moved(old, new, "box") == 7 and set(new.keys("box")) == kept and not is_public(new)
    assert "import into a new bucket" in capsys.readouterr().err
    old.port.run(asyncio.sleep(10))
    old.put("box", "later")
    assert (
        moved(old, new, "box") == 7
        and set(new.keys("box")) == kept | {"later"}
        and not is_public(new, "later")
    )


def test_an_interrupted_import_finishes(old: Store, new: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    old.put("box", "other")
    old.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC))
    old.meddle = lambda method, path: DENIED if path.startswith("/box/other") else None
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(
            "tools.importing.bucket_sync.BucketSync.new_checkpoint", Mock(side_effect=KeyboardInterrupt)
        )
        moved(old, new, "box")
    assert set(new.keys("box")) == {"k"}
    old.meddle = lambda method, path: None
    assert moved(old, new, "box") == 0 and is_public(new, "other")


def test_an_encrypted_bucket_is_stored_plain_only_in_a_bucket_that_the_user_made(
    old: Store, new: Store
) -> None:
    rule = b"<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>"
    answer = (
        200,
        b"<ServerSideEncryptionConfiguration><Rule>%s</Rule></ServerSideEncryptionConfiguration>" % rule,
    )
    old.meddle = lambda method, path: answer if path.endswith("?encryption") else None
    with pytest.raises(Conflict, match=r"master key.*atoll mb box"):
        moved(old, new, "box")
    assert not new.copied and not bucket_exists(new.place, "box")
    new.create("box")
    assert moved(old, new, "box") == 7 and set(new.keys("box")) == {"k"}


def test_a_policy_that_denies_puts_stops_no_run(old: Store, new: Store) -> None:
    """Goal: objects arrive in the first and in later runs, and the policy is in force after each."""
    unencrypted = {"Null": {"s3:x-amz-server-side-encryption": "true"}}
    deny = PUBLIC | {"Effect": "Deny", "Action": "s3:PutObject", "Condition": unencrypted}
    for key in ("first", "later"):
        old.ask("delete_bucket_policy", **BOX)
        old.put("box", key)
        old.ask("put_bucket_policy", **BOX, Policy=policy(deny))
        assert moved(old, new, "box") == 0 and key in new.keys("box")
        assert new.port.ask("PUT", "/box/refused").status == 403


def test_lifecycle_rules_that_atoll_has_are_kept(old: Store, new: Store, capsys: Said) -> None:
    """Goal: refused rules, unknown actions and unknown conditions are reported; all other rules arrive."""
    rules = {
        "plain": "<Filter/><Expiration><Days>1</Days></Expiration>",
        "refused": "<Filter/><Expiration><Date>2040-01-01T12:00:00Z</Date></Expiration>",
        "all": "<Filter/><Expiration><Days>2</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>",
        "narrow": "<Filter><Suffix>.tmp</Suffix></Filter><Expiration><Days>1</Days></Expiration>",
    }
    listed = "".join(
        f"<Rule><ID>{name}</ID><Status>Enabled</Status>{rule}</Rule>" for name, rule in rules.items()
    )
    answer = 200, f"<LifecycleConfiguration>{listed}</LifecycleConfiguration>".encode()
    old.meddle = lambda method, path: answer if "?lifecycle" in path else None
    assert moved(old, new, "box") == 7
    assert [rule["ID"] for rule in new.ask("get_bucket_lifecycle_configuration", **BOX)["Rules"]] == [
        "plain",
        "all",
    ]
    said = capsys.readouterr().err
    assert all(word in said for word in ("lifecycle: refused", "ExpiredObjectAllVersions", "Suffix"))


def test_acls_and_suspended_versioning_arrive(old: Store, new: Store) -> None:
    """Goal: an ACL follows the source, and null versions replace each other as they do there."""
    for status in ("Enabled", "Suspended"):
        old.ask("put_bucket_versioning", **BOX, VersioningConfiguration={"Status": status})
        old.put("box", "k", status.encode(), ACL="public-read")
    assert moved(old, new, "box") == 0 and is_public(new)
    assert new.ask("get_bucket_versioning", **BOX)["Status"] == "Suspended"
    assert [one["VersionId"] == "null" for one in new.ask("list_object_versions", **BOX)["Versions"]] == [
        True,
        False,
    ]
    old.ask("put_object_acl", **BOX, Key="k", ACL="private")
    assert moved(old, new, "box") == 0 and not is_public(new)


def test_the_own_grant_in_an_acl_without_owner_is_no_difference(old: Store, new: Store) -> None:
    """Goal: an ACL as Garage gives it, with only the key's own grant, ends with 0."""
    own = old.ask("list_buckets")["Owner"]["ID"]
    grant = f"<Grant><Grantee><ID>{own}</ID></Grantee><Permission>FULL_CONTROL</Permission></Grant>"
    answer = (
        200,
        f"<AccessControlPolicy><AccessControlList>{grant}</AccessControlList></AccessControlPolicy>".encode(),
    )
    old.meddle = lambda method, path: answer if path.startswith("/box?acl") else None
    assert moved(old, new, "box") == 0


def test_a_default_retention_that_only_the_target_has_is_reported(
    old: Store, new: Store, capsys: Said
) -> None:
    """Goal: the exit code is not 0 if the copies are locked, and the source has no locks."""
    new.ask("create_bucket", **BOX, ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    new.ask("put_object_lock_configuration", **BOX, ObjectLockConfiguration=lock)
    assert moved(old, new, "box") == 7
    assert "default retention: box has a setting of its own" in capsys.readouterr().err
    assert new.ask("get_object_lock_configuration", **BOX)["ObjectLockConfiguration"] == lock


def test_versioning_and_locks_that_only_the_target_has_are_reported(
    old: Store, new: Store, capsys: Said
) -> None:
    new.ask("create_bucket", **BOX, ObjectLockEnabledForBucket=True)
    assert moved(old, new, "box") == 7
    assert "versioning: box keeps versions, and the source does not" in capsys.readouterr().err


def test_nothing_is_granted_if_a_deny_spares_a_name(old: Store, new: Store) -> None:
    """Goal: a tenant that happens to have this name at the target gets no access."""
    new.port.run(accounts_of(new.port.world.peers[0]).tenants.create("partner"))
    deny = {"Effect": "Deny", "NotPrincipal": {"AWS": "arn:aws:iam::partner:root"}}
    deny |= {"Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}
    answer = 200, policy(PUBLIC, deny).encode()
    old.meddle = lambda method, path: answer if "?policy" in path else None
    assert moved(old, new, "box") == 7
    assert json.loads(new.ask("get_bucket_policy", **BOX)["Policy"])["Statement"] == [deny]


def test_a_website_arrives_with_its_redirects_and_follows_the_order_of_its_rules(
    old: Store, new: Store
) -> None:
    old.put("box", "moved", WebsiteRedirectLocation="/k")
    rules = [{"Redirect": {"ReplaceKeyPrefixWith": prefix}} for prefix in ("", "a/")]
    for ordered in (rules, rules[::-1]):
        site = {"IndexDocument": {"Suffix": "k"}, "RoutingRules": ordered}
        old.ask("put_bucket_website", **BOX, WebsiteConfiguration=site)
        assert moved(old, new) == 0
        assert site.items() <= new.ask("get_bucket_website", **BOX).items() and not is_public(new)
    assert new.ask("head_object", **BOX, Key="moved")["WebsiteRedirectLocation"] == "/k"
    old.ask("delete_bucket_website", **BOX)
    assert moved(old, new) == 0 and new.place.find("get_bucket_website", "box") == {}


@pytest.mark.parametrize("blocked", [False, True])
def test_an_import_from_aws_opens_nothing_that_the_account_may_block(
    old: Store, new: Store, capsys: Said, blocked: bool
) -> None:
    old.put("box", "k", ACL="public-read")
    old.ask("put_bucket_policy", **BOX, Policy=policy(PUBLIC))
    if blocked:
        old.ask(
            "put_public_access_block", **BOX, PublicAccessBlockConfiguration=dict.fromkeys(SWITCHES, True)
        )
    answer = 200, b"<VersioningConfiguration/>", {"Server": "AmazonS3"}
    old.meddle = lambda method, path: answer if path.endswith("?versioning") else None
    assert moved(old, new) == (0 if blocked else 7) and not is_public(new)
    assert ("not copied: policy" in capsys.readouterr().err) == (not blocked)
