"""Uses every operation that works, with every member that is served, so that a `Witness` sees them.

The peer must encrypt new buckets, and have the target TARGET for notifications.
"""

import base64
import hashlib
import json
from datetime import UTC, datetime
from typing import Any

from peer.gateway.s3.checksums import ALGORITHMS, encoded
from tests.support.s3.witness import FAR_AHEAD, Witness

TARGET = "members"
EVERYBODY = "http://acs.amazonaws.com/groups/global/AllUsers"


def tour(s3: Witness) -> None:
    """Run each scene in a bucket of its own."""
    for scene in (
        settings,
        acls,
        lifecycle,
        notifications,
        website,
        objects,
        listings,
        checksums,
        keys,
        locks,
    ):
        bucket = f"tour-{scene.__name__}"
        s3.forget()
        s3("CreateBucket", Bucket=bucket, ObjectLockEnabledForBucket=scene in (objects, locks))
        scene(s3, {"Bucket": bucket})


def settings(s3: Witness, box: dict[str, Any]) -> None:
    """Buckets, and the settings that are only stored and returned."""
    second = {"Bucket": "tour-second"}
    tags = {"Tags": [{"Key": "at", "Value": "creation"}]}
    s3(
        "CreateBucket",
        **second,
        ACL="private",
        ObjectOwnership="ObjectWriter",
        CreateBucketConfiguration=tags,
    )
    s3("GetBucketTagging", **second)
    s3("GetBucketOwnershipControls", **second)
    s3("HeadBucket", **box)
    s3("GetBucketLocation", **box)
    token = s3("ListBuckets", MaxBuckets=1, Prefix="tour-")["ContinuationToken"]
    s3("ListBuckets", {"BucketRegion": "eu-west-1"}, ContinuationToken=token, BucketRegion="us-east-1")
    s3("DeleteBucket", **second)
    cors = {
        "ID": "pages", "AllowedHeaders": ["a"], "AllowedMethods": ["GET"], "AllowedOrigins": ["https://example.org"],
        "ExposeHeaders": ["b"], "MaxAgeSeconds": 9,
    }  # fmt: skip
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject"}
    policy = {"Statement": [denial | {"Resource": f"arn:aws:s3:::{box['Bucket']}/*"}]}
    switches = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
    ownership = {"Rules": [{"ObjectOwnership": "BucketOwnerPreferred"}]}
    setting: dict[str, Any]
    for name, setting in (
        ("BucketCors", {"CORSConfiguration": {"CORSRules": [cors]}}),
        ("BucketTagging", {"Tagging": {"TagSet": [{"Key": "team", "Value": "a"}]}}),
        ("BucketPolicy", {"Policy": json.dumps(policy)}),
        ("PublicAccessBlock", {"PublicAccessBlockConfiguration": dict.fromkeys(switches, True)}),
        ("BucketOwnershipControls", {"OwnershipControls": ownership}),
    ):
        s3(f"Put{name}", **box, **setting)
        s3(f"Get{name}", **box)
        if name == "BucketPolicy":
            s3("GetBucketPolicyStatus", **box)
        s3(f"Delete{name}", **box)
    s3("PutBucketVersioning", **box, VersioningConfiguration={"Status": "Suspended"})
    s3("GetBucketVersioning", **box)
    blocked = {"BlockedEncryptionTypes": {"EncryptionType": ["SSE-C"]}}
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}} | blocked]}
    s3("PutBucketEncryption", **box, ServerSideEncryptionConfiguration=rules)
    s3("GetBucketEncryption", **box)
    s3("DeleteBucketEncryption", **box)


def website(s3: Witness, box: dict[str, Any]) -> None:
    """Both forms of a website, and the redirects of objects."""
    elsewhere = {
        "HostName": "a.example",
        "Protocol": "http",
        "HttpRedirectCode": "307",
        "ReplaceKeyPrefixWith": "b/",
    }
    rules = [
        {"Condition": {"KeyPrefixEquals": "a/", "HttpErrorCodeReturnedEquals": "404"}, "Redirect": elsewhere},
        {"Redirect": {"ReplaceKeyWith": "c"}},
    ]
    documents = {
        "IndexDocument": {"Suffix": "i.html"},
        "ErrorDocument": {"Key": "e.html"},
        "RoutingRules": rules,
    }
    for site in (documents, {"RedirectAllRequestsTo": {"HostName": "b.example", "Protocol": "https"}}):
        s3("PutBucketWebsite", **box, WebsiteConfiguration=site)
        s3("GetBucketWebsite", **box)
    s3("DeleteBucketWebsite", **box)
    one = box | {"Key": "a"}
    s3("PutObject", **one, WebsiteRedirectLocation="/put")
    s3("GetObject", **one)
    s3("CopyObject", **one, CopySource=f"{box['Bucket']}/a", WebsiteRedirectLocation="/copied")
    s3("HeadObject", **one)
    upload = one | {
        "UploadId": s3("CreateMultipartUpload", **one, WebsiteRedirectLocation="/parts")["UploadId"]
    }
    part = {"PartNumber": 1, "ETag": s3.client.upload_part(**upload, PartNumber=1, Body=b"a")["ETag"]}
    s3.client.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    s3("HeadObject", **one)


def acls(s3: Witness, box: dict[str, Any]) -> None:
    """ACLs as grants and by name."""
    owner = s3.client.get_bucket_acl(**box)["Owner"]["ID"]
    grants = [
        {"Grantee": {"Type": "CanonicalUser", "ID": owner}, "Permission": "FULL_CONTROL"},
        {"Grantee": {"Type": "Group", "URI": EVERYBODY}, "Permission": "READ"},
    ]
    s3.client.put_object(**box, Key="a")
    for name, what in (("BucketAcl", box), ("ObjectAcl", box | {"Key": "a", "VersionId": "null"})):
        s3.forget()
        s3(f"Put{name}", **what, AccessControlPolicy={"Grants": grants})
        s3(f"Get{name}", **what)
        s3(f"Put{name}", **what, ACL="private")


def lifecycle(s3: Witness, box: dict[str, Any]) -> None:
    """Rules in all forms. No two members have the same name and value."""
    several = {
        "Prefix": "e/", "Tags": [{"Key": "k2", "Value": "v2"}], "ObjectSizeGreaterThan": 3, "ObjectSizeLessThan": 40,
    }  # fmt: skip
    rules = [
        {"Prefix": "a/", "Expiration": {"Date": FAR_AHEAD}},
        {"Filter": {"Prefix": "b/"}, "Expiration": {"ExpiredObjectDeleteMarker": True}},
        {"Filter": {"Prefix": "c/"}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 2}},
        {"Filter": {"Tag": {"Key": "k1", "Value": "v1"}}, "Expiration": {"Days": 3}},
        {"Filter": {"ObjectSizeGreaterThan": 1}, "Expiration": {"Days": 3}},
        {"Filter": {"ObjectSizeLessThan": 20}, "Expiration": {"Days": 3}},
        {"Filter": {"And": several}, "NoncurrentVersionExpiration": {"NoncurrentDays": 4, "NewerNoncurrentVersions": 5}},
    ]  # fmt: skip
    named = [rule | {"ID": f"r{number}", "Status": "Enabled"} for number, rule in enumerate(rules)]
    smallest = {"TransitionDefaultMinimumObjectSize": "varies_by_storage_class"}
    s3("PutBucketLifecycleConfiguration", **box, LifecycleConfiguration={"Rules": named}, **smallest)
    s3("GetBucketLifecycleConfiguration", **box)
    s3("DeleteBucketLifecycle", **box)


def notifications(s3: Witness, box: dict[str, Any]) -> None:
    """Each kind of target. No object is changed, so no event is sent."""
    for kind, service in (("Topic", "sns"), ("Queue", "sqs"), ("LambdaFunction", "lambda")):
        rule = {
            "Id": kind, f"{kind}Arn": f"arn:atoll:{service}::{TARGET}:webhook", "Events": ["s3:ObjectCreated:*"],
            "Filter": {"Key": {"FilterRules": [{"Name": "prefix", "Value": kind}]}},
        }  # fmt: skip
        s3.forget()
        s3(
            "PutBucketNotificationConfiguration",
            **box,
            NotificationConfiguration={f"{kind}Configurations": [rule]},
        )
        s3("GetBucketNotificationConfiguration", **box)


def objects(s3: Witness, box: dict[str, Any]) -> None:
    """The three ways to write an object, each with all that describes it; reads; tags."""
    rule = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 9}}
    rule["AbortIncompleteMultipartUpload"] = {"DaysAfterInitiation": 2}
    s3.client.put_bucket_lifecycle_configuration(**box, LifecycleConfiguration={"Rules": [rule]})
    what, absent = box | {"Key": "a"}, {"IfNoneMatch": "*"}
    first = s3.client.put_object(**what, Body=b"first")["VersionId"]
    source = {"CopySource": f"{box['Bucket']}/a?versionId={first}"}
    texts = ("CacheControl", "ContentDisposition", "ContentEncoding", "ContentLanguage", "ContentType")

    def described(way: str, year: int) -> dict[str, Any]:
        s3.forget()
        date = datetime(year, 1, 1, tzinfo=UTC)
        return dict.fromkeys(texts, way) | {
            "Expires": date, "Metadata": {"way": way}, "ACL": "private", "Tagging": f"way={way}",
            "ServerSideEncryption": "AES256", "ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": date,
            "ObjectLockLegalHoldStatus": "ON", "StorageClass": "STANDARD_IA",
        }  # fmt: skip

    twice = {"Tagging": "a=1&a=2"}
    s3("PutObject", absent | twice, **what, **described("put", 2101), Body=b"put", ContentLength=3)
    s3("GetObject", absent, **what)
    replaced = {"MetadataDirective": "REPLACE", "TaggingDirective": "REPLACE"}
    s3("CopyObject", absent | twice, **what, **described("copy", 2102), **source, **replaced)
    s3("HeadObject", absent, **what)
    upload = what | {
        "UploadId": s3("CreateMultipartUpload", twice, **what, **described("parts", 2103))["UploadId"]
    }
    beyond = {"CopySourceRange": "bytes=0-99", "PartNumber": 0}
    s3("UploadPartCopy", beyond, **upload, **source, PartNumber=2, CopySourceRange="bytes=0-1")
    part = s3("UploadPart", {"PartNumber": 0}, **upload, PartNumber=1, Body=b"part", ContentLength=4)
    s3("ListParts", **upload, MaxParts=1, PartNumberMarker=1)
    wrong = {"MultipartUpload.Parts.ETag": "other", "MultipartUpload.Parts.PartNumber": 9, "MpuObjectSize": 5}
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    s3("CompleteMultipartUpload", absent | wrong, **upload, MultipartUpload=parts, MpuObjectSize=4)
    s3("GetObject", **what)
    overrides = {f"Response{name}": "other" for name in texts} | {"ResponseExpires": FAR_AHEAD}
    for read in ("GetObject", "HeadObject"):
        s3(read, **what, PartNumber=1, **overrides)
        s3(read, **what, VersionId=first, Range="bytes=1-2")
    paged = {"MaxParts": 5, "PartNumberMarker": 1, "ObjectAttributes": ["ObjectParts"]}
    s3("GetObjectAttributes", {"ObjectAttributes": ["ETag"]}, **what, **paged)
    old = what | {"VersionId": first}
    s3("GetObjectAttributes", **old, ObjectAttributes=["ETag", "StorageClass", "ObjectSize"])
    s3("PutObjectTagging", **old, Tagging={"TagSet": [{"Key": "new", "Value": "tag"}]})
    s3("GetObjectTagging", **old)
    s3("DeleteObjectTagging", **old)
    s3("DeleteObject", **what)
    s3.fails("GetObject", **what)
    s3.fails("HeadObject", **what)
    s3.fails("GetObjectAttributes", **what, ObjectAttributes=["ETag"])


def listings(s3: Witness, box: dict[str, Any]) -> None:
    """Pages from the middle of listings, with an entry of each kind."""
    s3.client.put_bucket_versioning(**box, VersioningConfiguration={"Status": "Enabled"})
    for key in ("p/a", "p/b", "p/c/d", "p/e", "p/f"):
        s3.client.put_object(**box, Key=key)
        upload = s3.client.create_multipart_upload(**box, Key=key, ChecksumAlgorithm="CRC32")["UploadId"]
    page = box | {"Prefix": "p/", "Delimiter": "/", "EncodingType": "url"}
    s3("ListObjects", **page, Marker="p/a", MaxKeys=2)
    token = s3("ListObjectsV2", **page, StartAfter="p/a", MaxKeys=2, FetchOwner=True)["NextContinuationToken"]
    s3("ListObjectsV2", **page, ContinuationToken=token)
    told = s3("ListMultipartUploads", **page, KeyMarker="p/a", MaxUploads=3)
    s3(
        "ListMultipartUploads",
        **page,
        KeyMarker=told["NextKeyMarker"],
        UploadIdMarker=told["NextUploadIdMarker"],
    )
    s3.client.delete_object(**box, Key="p/b")
    told = s3("ListObjectVersions", **page, KeyMarker="p/a", MaxKeys=4)
    s3(
        "ListObjectVersions",
        **page,
        KeyMarker=told["NextKeyMarker"],
        VersionIdMarker=told["NextVersionIdMarker"],
    )
    s3("AbortMultipartUpload", **box, Key="p/f", UploadId=upload)


def checksums(s3: Witness, box: dict[str, Any]) -> None:
    """Each algorithm in each operation that has it."""
    put, copy, parted = (box | {"Key": key} for key in ("put", "copy", "parts"))
    s3.client.put_object(**box, Key="source", Body=b"source")
    source = {"CopySource": f"{box['Bucket']}/source"}
    for algorithm in ALGORITHMS.values():
        s3.forget()
        name, hashers = algorithm.element, [algorithm.new(), algorithm.new()]
        hashers[0].update(b"put")
        hashers[1].update(b"part")
        named, other = (
            {"ChecksumAlgorithm": algorithm.label},
            base64.b64encode(bytes(algorithm.size)).decode(),
        )
        s3("PutObject", {name: other}, **put, Body=b"put", **{name: encoded(hashers[0])})
        s3("GetObject", **put, ChecksumMode="ENABLED")
        s3("HeadObject", **put, ChecksumMode="ENABLED")
        s3("CopyObject", {"ChecksumAlgorithm": "other"}, **copy, **source, **named)
        kind = {"ChecksumType": algorithm.type_of(None)}
        unknown = {"ChecksumType": "other"}
        upload = parted | {
            "UploadId": s3("CreateMultipartUpload", unknown, **parted, **named, **kind)["UploadId"]
        }
        s3("UploadPartCopy", **upload, **source, PartNumber=1)
        summed = {name: encoded(hashers[1])}
        etag = s3("UploadPart", {name: other}, **upload, PartNumber=1, Body=b"part", **summed)["ETag"]
        s3("ListParts", **upload)
        wrong = {name: other, f"MultipartUpload.Parts.{name}": other} | unknown
        whole = {name: algorithm.of_parts([(summed[name], 4)], kind["ChecksumType"])}
        parts = {"Parts": [{"PartNumber": 1, "ETag": etag, **summed}]}
        s3("CompleteMultipartUpload", wrong, **upload, MultipartUpload=parts, **whole, **kind)
        s3("GetObjectAttributes", **parted, ObjectAttributes=["Checksum", "ObjectParts"])


def keys(s3: Witness, box: dict[str, Any]) -> None:
    """A key of the client in each operation that takes one."""
    secret, what = bytes(32), box | {"Key": "a"}
    values = ("AES256", *(base64.b64encode(one).decode() for one in (secret, hashlib.md5(secret).digest())))
    key = dict(zip(("SSECustomerAlgorithm", "SSECustomerKey", "SSECustomerKeyMD5"), values, strict=True))
    source = {f"CopySource{name}": value for name, value in key.items()}

    def keyed(operation: str, **more: Any) -> dict[str, Any]:
        wrong = dict.fromkeys(key | (source if "CopySource" in more else {}), "wrong")
        return s3(operation, wrong, **what, **key, **more)

    keyed("PutObject", Body=b"put")
    keyed("GetObject")
    keyed("HeadObject")
    keyed("GetObjectAttributes", ObjectAttributes=["ETag"])
    keyed("CopyObject", CopySource=what, **source)
    upload = {"UploadId": keyed("CreateMultipartUpload")["UploadId"]}
    keyed("UploadPartCopy", **upload, PartNumber=1, CopySource=what, **source)
    part = {"PartNumber": 1, "ETag": keyed("UploadPart", **upload, PartNumber=1, Body=b"part")["ETag"]}
    keyed("ListParts", **upload)
    keyed("CompleteMultipartUpload", **upload, MultipartUpload={"Parts": [part]})


def locks(s3: Witness, box: dict[str, Any]) -> None:
    """Retention, legal holds, and deletions that meet them."""
    s3("GetObjectLockConfiguration", **box)
    for period in ("Years", "Days"):
        rule = {"DefaultRetention": {"Mode": "GOVERNANCE", period: 1}}
        unless = {"ObjectLockConfiguration.ObjectLockEnabled": "other"}
        wanted = {"ObjectLockEnabled": "Enabled", "Rule": rule}
        s3("PutObjectLockConfiguration", unless, **box, ObjectLockConfiguration=wanted)
        s3("GetObjectLockConfiguration", **box)
    held, single, bulk = (
        {"Key": key, "VersionId": s3.client.put_object(**box, Key=key)["VersionId"]}
        for key in ("a", "b", "c")
    )
    bypass, unless = {"BypassGovernanceRetention": True}, {"BypassGovernanceRetention": False}
    retention = {"Mode": "COMPLIANCE", "RetainUntilDate": FAR_AHEAD}
    s3("PutObjectRetention", unless, **box, **held, Retention=retention, **bypass)
    s3("GetObjectRetention", **box, **held)
    s3("PutObjectLegalHold", **box, **held, LegalHold={"Status": "ON"})
    s3("GetObjectLegalHold", **box, **held)
    s3("DeleteObject", unless, **box, **single, **bypass)
    other = {"Delete.Objects.ETag": "other", "Delete.Objects.Size": 7}
    s3("DeleteObjects", unless | other, **box, Delete={"Objects": [bulk, held]}, **bypass)
    s3("DeleteObjects", {"Delete.Quiet": True}, **box, Delete={"Objects": [bulk]})
    s3("DeleteObjects", **box, Delete={"Objects": [{"Key": "a"}]})
