"""Access by others to a bucket: policies, ACLs, and the settings that block them."""

import itertools
import json
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from botocore.exceptions import ClientError

from peer.gateway.s3.routes import BUCKET, OBJECT
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, code_of, refusal
from tests.support.waiting import wait_until
from tools.clikit.profiles import write_profile

DENIED = (403, "AccessDenied")
_numbers = itertools.count(1)


@pytest.fixture
def box(s3: Any, box: str) -> str:
    """A new bucket for this test, with an object `site/a`."""
    s3.put_object(Bucket=box, Key="site/a", Body=b"page")
    return box


def allowing(box: str, *actions: str, under: str = "*", **more: Any) -> str:
    """A policy that allows these actions to everyone."""
    resources = [f"arn:aws:s3:::{box}", f"arn:aws:s3:::{box}/{under}"]
    statement = {"Effect": "Allow", "Principal": "*", "Action": list(actions), "Resource": resources} | more
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def test_a_key_opens_only_its_users_buckets_until_it_is_revoked(cluster: ClusterWorld, box: str) -> None:
    """Goal: a user's key lists and opens only the user's own buckets. Once it is revoked, every peer refuses it."""
    name = f"user-of-{box}"
    assert cluster.call("POST", "/v1/users", json.dumps({"name": name}).encode()).status == 201
    made = cluster.call("POST", "/v1/keys", json.dumps({"user": name}).encode()).json
    key = made["access_key"], made["secret_key"]
    clients = [boto(cluster, peer, key=key) for peer in range(3)]
    clients[0].create_bucket(Bucket=name)
    for client in clients:
        assert [one["Name"] for one in client.list_buckets()["Buckets"]] == [name]
        assert refusal(client.list_objects_v2, Bucket=box) == DENIED
    assert refusal(clients[0].create_bucket, Bucket=box) == (409, "BucketAlreadyExists")

    def closed(client: Any) -> bool:
        try:
            client.list_buckets()
        except ClientError as error:
            return code_of(error) == (403, "InvalidAccessKeyId")
        return False

    assert cluster.call("DELETE", f"/v1/keys/{key[0]}").status == 204
    wait_until(lambda: all(map(closed, clients)), "every peer refuses the key")


def test_a_public_policy_opens_only_the_objects_it_names_until_it_is_deleted(
    s3: Any, anybody: Any, box: str
) -> None:
    """Goal: a policy opens exactly the objects it names, on every peer at once, until it is deleted."""
    one = {"Bucket": box, "Key": "site/a"}
    assert refusal(anybody.get_object, **one) == DENIED
    text = allowing(box, "s3:GetObject", under="site/*")
    s3.put_bucket_policy(Bucket=box, Policy=text)
    assert s3.get_bucket_policy(Bucket=box)["Policy"] == text
    assert s3.get_bucket_policy_status(Bucket=box)["PolicyStatus"]["IsPublic"]
    assert anybody.get_object(**one)["Body"].read() == b"page"
    assert anybody.get_object(**one, Range="bytes=1-2")["Body"].read() == b"ag"
    s3.put_object(Bucket=box, Key="own", Body=b"x")
    assert refusal(anybody.get_object, Bucket=box, Key="own") == DENIED
    assert refusal(anybody.get_object, Bucket=box, Key="site/absent") == DENIED, (
        "who may not list learns no keys"
    )
    assert refusal(anybody.put_object, **one, Body=b"") == DENIED
    assert refusal(anybody.delete_object, **one) == DENIED
    assert refusal(anybody.list_objects_v2, Bucket=box) == DENIED
    assert refusal(anybody.get_bucket_policy, Bucket=box) == DENIED
    assert refusal(anybody.list_buckets) == DENIED
    assert refusal(anybody.create_bucket, Bucket=f"{box}-new") == DENIED
    wanted = {"Objects": [{"Key": "site/a"}]}
    assert anybody.delete_objects(Bucket=box, Delete=wanted)["Errors"][0]["Code"] == "AccessDenied"
    s3.delete_bucket_policy(Bucket=box)
    assert refusal(anybody.get_object, **one) == DENIED
    assert refusal(s3.get_bucket_policy, Bucket=box) == (404, "NoSuchBucketPolicy")


@pytest.mark.parametrize(
    "name", ["nobody", "arn:aws:iam::operators:user/nobody", "a" * 64 + "!", "\ud800", "x" * 5000]
)
def test_a_policy_with_an_unknown_principal_is_refused(s3: Any, box: str, name: str) -> None:
    """Goal: a policy that names an unknown user or tenant is refused."""
    text = allowing(box, "s3:GetObject", Principal={"AWS": name})
    assert refusal(s3.put_bucket_policy, Bucket=box, Policy=text) == (400, "MalformedPolicy")


def test_a_deny_binds_the_owner_except_for_changing_the_policy(
    cluster: ClusterWorld, s3: Any, box: str
) -> None:
    """Goal: a Deny also applies to the bucket's owner, except for changes of the policy itself."""
    text = json.loads(allowing(box, "s3:DeleteObject*", "s3:*BucketPolicy"))
    text["Statement"][0]["Effect"] = "Deny"
    s3.put_bucket_policy(Bucket=box, Policy=json.dumps(text))
    other = boto(cluster, 2)
    assert refusal(other.delete_object, Bucket=box, Key="site/a") == DENIED
    assert other.get_object(Bucket=box, Key="site/a")["Body"].read() == b"page"
    other.delete_bucket_policy(Bucket=box)
    s3.delete_object(Bucket=box, Key="site/a")


def test_a_missing_key_gets_404_if_the_client_may_list(s3: Any, anybody: Any, box: str) -> None:
    """Goal: a missing key gets 404 if the client may list the bucket, which mirrors and package managers need."""
    s3.put_bucket_policy(Bucket=box, Policy=allowing(box, "s3:GetObject", "s3:ListBucket"))
    assert refusal(anybody.get_object, Bucket=box, Key="absent") == (404, "NoSuchKey")
    assert [one["Key"] for one in anybody.list_objects_v2(Bucket=box)["Contents"]] == ["site/a"]


def test_acls_open_an_object_or_a_bucket_and_are_not_copied(s3: Any, anybody: Any, box: str) -> None:
    """Goal: ACLs open single objects or a bucket. They can be set by a header or as XML, and are not copied with an
    object."""
    s3.put_object(Bucket=box, Key="open", Body=b"all", ACL="public-read")
    assert anybody.get_object(Bucket=box, Key="open")["Body"].read() == b"all"
    assert refusal(anybody.get_object, Bucket=box, Key="site/a") == DENIED
    told = s3.get_object_acl(Bucket=box, Key="open")
    assert [grant["Permission"] for grant in told["Grants"]] == ["READ", "FULL_CONTROL"]
    s3.copy_object(Bucket=box, Key="copy", CopySource=f"{box}/open")
    assert refusal(anybody.get_object, Bucket=box, Key="copy") == DENIED
    policy = {"Owner": told["Owner"], "Grants": told["Grants"]}
    s3.put_object_acl(Bucket=box, Key="copy", AccessControlPolicy=policy)
    both = {"Bucket": box, "Key": "copy", "AccessControlPolicy": policy}
    assert refusal(s3.put_object_acl, **both, ACL="public-read-write") == (400, "InvalidRequest")
    assert anybody.get_object(Bucket=box, Key="copy")["Body"].read() == b"all"
    upload = {"Bucket": box, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, ACL="public-read")["UploadId"]
    part = s3.upload_part(**upload, PartNumber=1, Body=b"part")
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    s3.complete_multipart_upload(**upload, MultipartUpload=parts)
    assert anybody.get_object(Bucket=box, Key="parts")["Body"].read() == b"part"
    for nobody, code in (
        (
            {"Type": "AmazonCustomerByEmail", "EmailAddress": "a@example.org"},
            "UnresolvableGrantByEmailAddress",
        ),
        ({"Type": "CanonicalUser", "ID": "ann"}, "InvalidArgument"),
    ):
        wrong = policy | {"Grants": [{"Grantee": nobody, "Permission": "READ"}]}
        assert refusal(s3.put_object_acl, Bucket=box, Key="open", AccessControlPolicy=wrong) == (400, code)
    s3.put_object_acl(Bucket=box, Key="open", ACL="private")
    assert refusal(anybody.get_object, Bucket=box, Key="open") == DENIED

    s3.put_bucket_acl(Bucket=box, ACL="public-read-write")
    anybody.put_object(Bucket=box, Key="theirs", Body=b"from a stranger")
    assert len(anybody.list_objects(Bucket=box)["Contents"]) == 5
    assert refusal(s3.put_bucket_acl, Bucket=box, ACL="open") == (400, "InvalidArgument")
    s3.put_bucket_acl(Bucket=box, ACL="private")
    assert refusal(anybody.list_objects, Bucket=box) == DENIED


def test_the_public_access_block_refuses_new_grants_or_disables_existing_ones(
    s3: Any, anybody: Any, box: str
) -> None:
    """Goal: each setting of the public access block has its effect, also on access that was granted before."""
    s3.put_object(Bucket=box, Key="open", Body=b"all", ACL="public-read")
    text = allowing(box, "s3:GetObject", under="site/*")

    def block(**on: bool) -> None:
        s3.put_public_access_block(Bucket=box, PublicAccessBlockConfiguration=on)

    block(BlockPublicPolicy=True, BlockPublicAcls=True)
    assert s3.get_public_access_block(Bucket=box)["PublicAccessBlockConfiguration"]["BlockPublicAcls"]
    assert refusal(s3.put_bucket_policy, Bucket=box, Policy=text) == DENIED
    assert refusal(s3.put_object, Bucket=box, Key="more", Body=b"", ACL="public-read") == DENIED
    assert anybody.get_object(Bucket=box, Key="open")["Body"].read() == b"all"
    block(IgnorePublicAcls=True)
    assert refusal(anybody.get_object, Bucket=box, Key="open") == DENIED
    s3.put_bucket_policy(Bucket=box, Policy=text)
    assert anybody.get_object(Bucket=box, Key="site/a")["Body"].read() == b"page"
    block(RestrictPublicBuckets=True)
    assert refusal(anybody.get_object, Bucket=box, Key="site/a") == DENIED
    s3.delete_public_access_block(Bucket=box)
    assert refusal(s3.get_public_access_block, Bucket=box) == (404, "NoSuchPublicAccessBlockConfiguration")
    assert anybody.get_object(Bucket=box, Key="site/a")["Body"].read() == b"page"


def test_a_bucket_with_enforced_ownership_refuses_acls(s3: Any, anybody: Any) -> None:
    """Goal: a bucket with BucketOwnerEnforced refuses ACLs."""
    name = f"s3-public-{next(_numbers)}"
    s3.create_bucket(Bucket=name, ObjectOwnership="BucketOwnerEnforced")
    told = s3.get_bucket_ownership_controls(Bucket=name)["OwnershipControls"]
    assert told == {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    wrong = (400, "AccessControlListNotSupported")
    assert refusal(s3.put_object, Bucket=name, Key="a", Body=b"", ACL="public-read") == wrong
    s3.put_object(Bucket=name, Key="a", Body=b"", ACL="bucket-owner-full-control")
    s3.delete_bucket_ownership_controls(Bucket=name)
    assert refusal(s3.get_bucket_ownership_controls, Bucket=name) == (404, "OwnershipControlsNotFoundError")
    s3.put_object(Bucket=name, Key="a", Body=b"", ACL="public-read")


def test_the_command_line_sets_public_access_cors_and_lifecycle_rules(
    cluster: ClusterWorld, anybody: Any, box: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `atoll bucket` can open part of a bucket to everyone, close it, and set CORS and lifecycle rules."""
    atoll = Atoll(tmp_path, monkeypatch)
    write_profile("test", [cluster.api_url(0)], *cluster.credentials, True)
    unset = atoll("bucket", "policy", box)
    assert unset.code == 3 and f"policy of {box}: " in unset.err and "--public" in unset.err
    assert f"{cluster.place(0).s3_url}/{box}/site/" in atoll("bucket", "policy", box, "--public", "site/").err
    assert anybody.get_object(Bucket=box, Key="site/a")["Body"].read()
    assert "s3:GetObject" in atoll("bucket", "policy", box).out
    assert atoll("bucket", "policy", box, "--remove").code == 0
    assert refusal(anybody.get_object, Bucket=box, Key="site/a") == DENIED
    rules = b'{"CORSRules": [{"AllowedOrigins": ["https://a.example"], "AllowedMethods": ["GET"]}]}'
    assert atoll("bucket", "cors", box, "--set", "-", stdin=rules).code == 0
    assert atoll("bucket", "cors", box).json == json.loads(rules)
    wrong = atoll("bucket", "cors", box, "--set", "-", stdin=b'{"CORSRules": [{"AllowedMethods": ["FLY"]}]}')
    assert wrong.code == 2 and f"CORS rules of {box}: " in wrong.err and "AllowedOrigins" in wrong.err
    rules = b'{"Rules": [{"ID": "a", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 3}}]}'
    assert atoll("bucket", "lifecycle", box, "--set", "-", stdin=rules).code == 0
    assert atoll("bucket", "lifecycle", box, "-o", "json").json["rules"][0]["expire"] == {"days": 3}
    wrong = atoll("bucket", "lifecycle", box, "--set", "-", stdin=rules.replace(b"3", b"0"))
    assert wrong.code == 2 and "rule 1 ('a'): Expiration.Days must be from 1" in wrong.err


def test_wildcards_in_a_public_prefix_are_pointed_out(
    cluster: ClusterWorld, box: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: --public says so if a prefix also opens keys that do not begin with it."""
    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(cluster, 0)
    for prefix in ("*/site/", "what?*"):
        done = atoll("bucket", "policy", box, "--public", prefix)
        assert done.code == 0 and "stands for any text" in done.err


def test_a_first_policy_binds_the_owner_on_all_peers_at_once(
    cluster: ClusterWorld, s3: Any, box: str
) -> None:
    """RIGHTS-2: peers that have cached the bucket without a policy refuse the very next request."""
    reader, writer = boto(cluster, 1), boto(cluster, 2)
    for client in (reader, writer):
        client.head_object(Bucket=box, Key="site/a")
    s3.put_bucket_policy(Bucket=box, Policy=allowing(box, "s3:GetObject", "s3:DeleteObject", Effect="Deny"))
    assert refusal(reader.get_object, Bucket=box, Key="site/a") == DENIED
    assert refusal(writer.delete_object, Bucket=box, Key="site/a") == DENIED


def test_a_copy_is_judged_by_the_version_that_it_names(cluster: ClusterWorld, s3: Any, box: str) -> None:
    """Goal: another tenant can copy a public version, but not a private one, whichever of them is current."""
    name = f"user-of-{box}"
    assert cluster.call("POST", "/v1/users", json.dumps({"name": name}).encode()).status == 201
    made = cluster.call("POST", "/v1/keys", json.dumps({"user": name}).encode()).json
    other = boto(cluster, key=(made["access_key"], made["secret_key"]))
    other.create_bucket(Bucket=name)
    s3.put_bucket_versioning(Bucket=box, VersioningConfiguration={"Status": "Enabled"})

    def put(acl: str) -> dict[str, Any]:
        version = s3.put_object(Bucket=box, Key="k", Body=acl.encode(), ACL=acl)["VersionId"]
        return {
            "Bucket": name,
            "Key": "copy",
            "CopySource": {"Bucket": box, "Key": "k", "VersionId": version},
        }

    private, public = put("private"), put("public-read")
    assert refusal(other.copy_object, **private) == DENIED
    put("private")
    other.copy_object(**public)
    assert other.get_object(Bucket=name, Key="copy")["Body"].read() == b"public-read"


def test_a_copy_reveals_a_missing_source_only_to_clients_that_may_list(
    cluster: ClusterWorld, s3: Any, box: str
) -> None:
    """Goal: a copy or a copied part gets the same answer for a missing source as a GET of it (ACCESS-1)."""
    name = f"user-of-{box}"
    assert cluster.call("POST", "/v1/users", json.dumps({"name": name}).encode()).status == 201
    made = cluster.call("POST", "/v1/keys", json.dumps({"user": name}).encode()).json
    other = boto(cluster, key=(made["access_key"], made["secret_key"]))
    other.create_bucket(Bucket=name)
    target = {"Bucket": name, "Key": "copy"}
    part = target | {"UploadId": other.create_multipart_upload(**target)["UploadId"], "PartNumber": 1}
    s3.put_bucket_versioning(Bucket=box, VersioningConfiguration={"Status": "Enabled"})
    s3.delete_object(Bucket=box, Key="site/a")
    for more, expected in (((), DENIED), (("s3:ListBucket",), (404, "NoSuchKey"))):
        s3.put_bucket_policy(Bucket=box, Policy=allowing(box, "s3:GetObject", *more))
        for key in ("absent", "site/a"):
            source = {"Bucket": box, "Key": key}
            assert refusal(other.get_object, **source) == expected
            assert refusal(other.copy_object, **target, CopySource=source) == expected
            assert refusal(other.upload_part_copy, **part, CopySource=source) == expected
    own = {"Bucket": name, "Key": "absent"}
    assert refusal(other.copy_object, **target, CopySource=own) == (404, "NoSuchKey")


def test_a_bulk_deletion_is_judged_by_the_versions_that_it_names(s3: Any, box: str) -> None:
    """Goal: a policy that protects one version holds in DeleteObjects, too."""
    s3.put_bucket_versioning(Bucket=box, VersioningConfiguration={"Status": "Enabled"})
    kept, free = (s3.put_object(Bucket=box, Key="k")["VersionId"] for _ in range(2))
    that_one = {"StringEquals": {"s3:VersionId": kept}}
    s3.put_bucket_policy(
        Bucket=box, Policy=allowing(box, "s3:DeleteObjectVersion", Effect="Deny", Condition=that_one)
    )
    done = s3.delete_objects(
        Bucket=box, Delete={"Objects": [{"Key": "k", "VersionId": one} for one in (kept, free)]}
    )
    assert [one["VersionId"] for one in done["Deleted"]] == [free]


def test_a_link_of_version_2_allows_no_other_operation(s3: Any, box: str) -> None:
    """Goal: a parameter that selects another operation breaks a link's signature. Else an upload link could lift a hold."""
    link = s3.generate_presigned_url("put_object", {"Bucket": box, "Key": "site/a"})
    assert "AWSAccessKeyId" in link
    selecting = {name for operation in (*BUCKET, *OBJECT) for name in operation.needs}
    for name in selecting - {"list-type"}:  # both kinds of listing need the same right
        with pytest.raises(HTTPError) as error:
            urlopen(Request(f"{link}&{name}", method="PUT"), timeout=60)
        with error.value as answer:
            assert b"SignatureDoesNotMatch" in answer.read(), name


def test_an_acl_lets_others_write_but_not_lock(s3: Any, anybody: Any, box: str) -> None:
    """Goal: a stranger cannot store an object that the bucket's owner is unable to delete."""
    put = {"Bucket": f"{box}-locked", "Key": "k"}
    s3.create_bucket(Bucket=put["Bucket"], ACL="public-read-write", ObjectLockEnabledForBucket=True)
    anybody.put_object(**put, Tagging="a=b")
    assert refusal(anybody.put_object, **put, ObjectLockLegalHoldStatus="ON") == DENIED
    assert (
        refusal(
            anybody.put_object, **put, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate="2099-01-01"
        )
        == DENIED
    )


def test_a_policy_can_demand_a_tag_of_puts(s3: Any, anybody: Any, box: str) -> None:
    """Goal: s3:RequestObjectTag is judged by the tags in the header of a put."""
    tagged = {"StringEquals": {"s3:RequestObjectTag/kind": "public"}}
    s3.put_bucket_policy(
        Bucket=box, Policy=allowing(box, "s3:PutObject", "s3:PutObjectTagging", Condition=tagged)
    )
    anybody.put_object(Bucket=box, Key="k", Tagging="kind=public")
    assert refusal(anybody.put_object, Bucket=box, Key="k", Tagging="kind=secret") == DENIED


def test_a_key_that_only_writes_cannot_publish_an_object(cluster: ClusterWorld, box: str) -> None:
    """Goal: an access key without a grant to read cannot get at an object by making it public."""
    name = f"user-of-{box}"
    assert (
        cluster.call("POST", "/v1/users", json.dumps({"name": name, "role": "operator"}).encode()).status
        == 201
    )
    asked = {"user": name, "grants": [{"bucket": box, "read": False, "write": True}]}
    made = cluster.call("POST", "/v1/keys", json.dumps(asked).encode()).json
    writer = boto(cluster, key=(made["access_key"], made["secret_key"]))
    writer.put_object(Bucket=box, Key="new")
    assert refusal(writer.put_object_acl, Bucket=box, Key="site/a", ACL="public-read") == DENIED


def test_acl_changes_are_checked_against_current_rights_not_cached_ones(
    cluster: ClusterWorld, s3: Any, anybody: Any, box: str
) -> None:
    """Goal: a peer that has cached a bucket's rights obeys their change through another peer at once."""
    s3.put_bucket_policy(Bucket=box, Policy=allowing(box, "s3:GetObject", "s3:PutBucketAcl"))
    anybody.head_object(Bucket=box, Key="site/a")
    s3.delete_bucket_policy(Bucket=box)
    assert refusal(anybody.put_bucket_acl, Bucket=box, ACL="public-read-write") == DENIED
    other = boto(cluster, 1)
    s3.put_public_access_block(Bucket=box, PublicAccessBlockConfiguration={"BlockPublicAcls": True})
    assert refusal(other.put_bucket_acl, Bucket=box, ACL="public-read") == DENIED
    s3.delete_public_access_block(Bucket=box)
    other.put_object(Bucket=box, Key="k", ACL="public-read")
