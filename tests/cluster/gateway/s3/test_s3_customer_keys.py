"""SSE-C as S3 clients use it: objects, parts and copies under keys that the clients send."""

import base64
import contextlib
import hashlib
import io
import itertools
import json
import random
import secrets
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import pytest
import urllib3
from boto3.s3.transfer import TransferConfig
from botocore.exceptions import ClientError

from tests.support.api.webhook_world import Hook
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.inside import SimS3
from tests.support.s3.world import boto, refusal, repeat_next
from tests.support.waiting import wait_until

MIB = 1 << 20
CONTENT = random.Random(4).randbytes(11 * MIB)
SECRETS = {name: hashlib.sha256(name.encode()).digest() for name in ("mine", "other")}
PREFIX = "x-amz-server-side-encryption-customer-"
NO_KEY, WRONG = (400, "InvalidRequest"), (400, "InvalidArgument")


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def keyed(name: str, prefix: str = "") -> dict[str, Any]:
    """boto3's arguments for a key; none for the name ""."""
    members = (f"{prefix}SSECustomer{end}" for end in ("Algorithm", "Key", "KeyMD5"))
    return dict(zip(members, headers_of(SECRETS[name]).values(), strict=True)) if name else {}


def headers_of(secret: bytes) -> dict[str, str]:
    digest = hashlib.md5(secret).digest()
    return {f"{PREFIX}algorithm": "AES256", f"{PREFIX}key": b64(secret), f"{PREFIX}key-md5": b64(digest)}


MINE, OTHER, HEADERS = keyed("mine"), keyed("other"), headers_of(SECRETS["mine"])


def crc(data: bytes) -> str:
    return b64(zlib.crc32(data).to_bytes(4, "big"))


def sending(client: Any, headers: dict[str, str]) -> Any:
    """Return the client, which now adds these headers to its requests."""

    def add(params: Any, **_: Any) -> None:
        params["headers"].update(headers)

    client.meta.events.register("before-call.s3", add)
    return client


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """One peer that logs every request, and trusts the tests as a proxy. Its bucket `sealed` is encrypted."""
    place = tmp_path_factory.mktemp("keys")
    (place / "master").write_text(secrets.token_hex(32))
    settings = {
        "ATOLL_ENCRYPTION_KEY_FILE": str(place / "master"), "ATOLL_LOG_LEVEL": "debug",
        "ATOLL_TRUSTED_PROXIES": "127.0.0.1",
    }  # fmt: skip
    with ClusterWorld(place / "peers", 1, replicas=1, environment=settings) as world:
        assert world.call("POST", "/v1/cluster/encryption", b'{"new_buckets": false}').status == 200
        boto(world).create_bucket(Bucket="sealed")
        with world.client() as client:
            client.encrypt_bucket("sealed")
        yield world


@pytest.fixture(scope="module")
def s3(world: ClusterWorld) -> Any:
    return boto(world)


@pytest.fixture
def what(s3: Any) -> dict[str, str]:
    """An object's name in a new bucket."""
    name = f"box-{secrets.token_hex(4)}"
    s3.create_bucket(Bucket=name)
    return {"Bucket": name, "Key": "k"}


@pytest.mark.parametrize(
    ("size", "sealed"), [(0, False), (1000, False), (1000, True), (5 * MIB, False), (5 * MIB, True)]
)
def test_an_object_is_read_only_with_its_key(s3: Any, what: dict[str, str], size: int, sealed: bool) -> None:
    """Goal: bytes, ranges, checksums and conditions are those of any object; without the key not even a 304 comes."""
    what, content = what | ({"Bucket": "sealed"} if sealed else {}), CONTENT[:size]
    put = s3.put_object(**what, **MINE, Body=content)
    got = s3.get_object(**what, **MINE, IfMatch=put["ETag"])
    assert got["Body"].read() == content and hashlib.md5(content).hexdigest() not in put["ETag"]
    for answer in (put, got, s3.head_object(**what, **MINE, ChecksumMode="ENABLED")):
        assert (answer["SSECustomerKeyMD5"], answer["ChecksumCRC32"]) == (
            HEADERS[f"{PREFIX}key-md5"],
            crc(content),
        )
        assert (answer["ETag"], answer["SSECustomerAlgorithm"]) == (put["ETag"], "AES256")
        assert "ServerSideEncryption" not in answer
    attributes = what | {"ObjectAttributes": ["Checksum"]}
    assert s3.get_object_attributes(**attributes, **MINE)["Checksum"]["ChecksumCRC32"] == crc(content)
    for start, stop in ((7, 8), (33, size), (size * 3 // 4, size - 1)) if size else ():
        assert (
            s3.get_object(**what, **MINE, Range=f"bytes={start}-{stop - 1}")["Body"].read()
            == content[start:stop]
        )
    assert refusal(s3.get_object, **what, **MINE, IfNoneMatch=put["ETag"])[0] == 304
    for key, code in (({}, NO_KEY), (OTHER, WRONG)):
        assert refusal(s3.get_object, **what, **key, IfNoneMatch=put["ETag"]) == code
        assert refusal(s3.get_object_attributes, **attributes, **key) == code
        assert refusal(s3.head_object, **what, **key)[0] == 400
    assert refusal(s3.put_object, **what, **MINE, Body=content, ChecksumCRC32=crc(b"x")) == (400, "BadDigest")
    s3.put_object(**what, Body=b"plain", IfMatch=put["ETag"])
    assert refusal(s3.get_object, **what, **MINE) == NO_KEY


@pytest.mark.parametrize("at_the_end", [MINE, {}], ids=["completed with the key", "completed without"])
def test_parts_of_any_size_become_an_object(
    s3: Any, what: dict[str, str], at_the_end: dict[str, Any]
) -> None:
    """Goal: each part needs the upload's key. A part that is sent again keeps its ETag, in this upload only."""
    upload, twin = (what | {"UploadId": s3.create_multipart_upload(**what, **MINE)["UploadId"]} for _ in "ab")
    pieces = {2: CONTENT[: 5 * MIB + 3], 7: CONTENT[5 * MIB + 3 : 5 * MIB + 99]}
    assert refusal(s3.upload_part, **upload, PartNumber=1, Body=b"x") == NO_KEY
    assert refusal(s3.upload_part, **upload, **OTHER, PartNumber=1, Body=b"x") == WRONG
    replaced = s3.upload_part(**upload, **MINE, PartNumber=7, Body=b"replaced")["ETag"]
    parts = []
    for number, piece in pieces.items():
        sent = s3.upload_part(**upload, **MINE, PartNumber=number, Body=piece)
        parts.append({"PartNumber": number, "ETag": sent["ETag"], "ChecksumCRC32": sent["ChecksumCRC32"]})
    again = [s3.upload_part(**one, **MINE, PartNumber=7, Body=pieces[7])["ETag"] for one in (upload, twin)]
    assert replaced != parts[1]["ETag"] == again[0] != again[1]
    assert [one["ChecksumCRC32"] for one in s3.list_parts(**upload, **MINE)["Parts"]] == list(
        map(crc, pieces.values())
    )
    assert [one.get("ChecksumCRC32") for one in s3.list_parts(**upload)["Parts"]] == [None, None]
    assert refusal(s3.list_parts, **upload, **OTHER) == WRONG
    ending, content = upload | {"MultipartUpload": {"Parts": parts}}, b"".join(pieces.values())
    assert refusal(s3.complete_multipart_upload, **ending, **OTHER) == WRONG
    assert refusal(s3.complete_multipart_upload, **ending, ChecksumCRC32=crc(content)) == NO_KEY
    false = {"Parts": [parts[0] | {"ChecksumCRC32": crc(b"x")}]}
    assert refusal(s3.complete_multipart_upload, **upload, **MINE, MultipartUpload=false) == (
        400,
        "InvalidPart",
    )
    for _ in ("first", "repeated"):
        done = s3.complete_multipart_upload(**ending, **at_the_end)
        assert done.get("ChecksumCRC32") == (crc(content) if at_the_end else None)
    assert s3.get_object(**what, **MINE)["Body"].read() == content
    assert s3.get_object(**what, **MINE, Range="bytes=-101")["Body"].read() == content[-101:]
    last = s3.get_object(**what, **MINE, PartNumber=2)
    assert (last["Body"].read(), last["ChecksumCRC32"]) == (pieces[7], crc(pieces[7]))
    assert refusal(s3.get_object, **what, PartNumber=2) == NO_KEY


def test_an_upload_that_names_a_checksum_is_completed_only_with_the_key(
    s3: Any, what: dict[str, str]
) -> None:
    """Goal: as in S3. The refusal leaves the upload open."""
    begun = s3.create_multipart_upload(**what, **MINE, ChecksumAlgorithm="SHA256")
    upload = what | {"UploadId": begun["UploadId"]}
    part = s3.upload_part(**upload, **MINE, PartNumber=1, Body=b"x", ChecksumAlgorithm="SHA256")
    upload["MultipartUpload"] = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
    assert refusal(s3.complete_multipart_upload, **upload) == NO_KEY
    composite = b64(hashlib.sha256(hashlib.sha256(b"x").digest()).digest())
    assert s3.complete_multipart_upload(**upload, **MINE)["ChecksumSHA256"] == f"{composite}-1"


@pytest.mark.parametrize("size", [0, 500, pytest.param(9 * MIB, marks=pytest.mark.slow)])
def test_copies_get_keep_change_and_lose_keys(s3: Any, what: dict[str, str], size: int) -> None:
    """Goal: every pair of keys works for objects and parts, also from and into an encrypted bucket."""
    content, sealed = CONTENT[:size], {"Bucket": "sealed", "Key": "copied"}
    described = {"ContentType": "a/b", "Metadata": {"a": "b"}}
    for (source, target), old, new in itertools.product(
        ((what, sealed), (sealed, what), (what, what | {"Key": "beside"})),
        ("", "mine"),
        ("", "mine", "other"),
    ):
        first = s3.put_object(**source, **keyed(old), **described, Body=content, Tagging="t=1")
        copy = target | keyed(new) | {"CopySource": source}
        assert refusal(s3.copy_object, **copy, **keyed("other", "CopySource")) == (WRONG if old else NO_KEY)
        assert not old or refusal(s3.copy_object, **copy) == NO_KEY
        copy |= keyed(old, "CopySource")
        made = s3.copy_object(**copy, StorageClass="STANDARD_IA")["CopyObjectResult"]
        got = s3.get_object(**target, **keyed(new))
        assert (got["Body"].read(), got["TagCount"], got["StorageClass"]) == (content, 1, "STANDARD_IA")
        assert described.items() <= got.items() and made["ChecksumCRC32"] == got["ChecksumCRC32"] == crc(
            content
        )
        assert not size or (got["ETag"] == first["ETag"]) == (old == new)
        summed = s3.copy_object(**copy, ChecksumAlgorithm="SHA1")["CopyObjectResult"]["ChecksumSHA1"]
        assert summed == b64(hashlib.sha1(content).digest())
        assert s3.get_object(**target, **keyed(new))["Body"].read() == content
        upload = {"UploadId": s3.create_multipart_upload(**target, **keyed(new))["UploadId"]}
        some = {"CopySourceRange": f"bytes=17-{size - 2}"} if size else {}
        etag = s3.upload_part_copy(**copy, **upload, **some, PartNumber=1)["CopyPartResult"]["ETag"]
        s3.complete_multipart_upload(
            **target, **upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}
        )
        assert s3.get_object(**target, **keyed(new))["Body"].read() == content[17:-1]


def test_boto3_transfers_large_files(s3: Any, what: dict[str, str]) -> None:
    """Goal: its own uploads, copies and downloads in parts work. A copy of such an object keeps the parts' nonces."""
    config, bucket = TransferConfig(5 * MIB, multipart_chunksize=5 * MIB + 1), what["Bucket"]
    s3.upload_fileobj(io.BytesIO(CONTENT), **what, ExtraArgs=MINE, Config=config)
    s3.copy_object(Bucket=bucket, Key="same", CopySource=what, **MINE, **keyed("mine", "CopySource"))
    s3.copy(
        what | {"Key": "same"}, bucket, "new", ExtraArgs=OTHER | keyed("mine", "CopySource"), Config=config
    )
    s3.download_fileobj(bucket, "new", got := io.BytesIO(), ExtraArgs=OTHER, Config=config)
    assert got.getvalue() == CONTENT


def test_a_request_that_is_sent_again_gets_the_first_answer(
    world: ClusterWorld, what: dict[str, str]
) -> None:
    """Goal: although each try has another nonce, and although a change of the key has made the old one wrong."""
    s3 = boto(world)
    s3.put_bucket_versioning(Bucket=what["Bucket"], VersioningConfiguration={"Status": "Enabled"})
    repeat_next(s3, "PutObject")
    repeat_next(s3, "CopyObject")
    puts = [s3.put_object(**what, **MINE, Body=CONTENT[:99_000], IfNoneMatch="*") for _ in "ab"]
    assert (puts[0]["ETag"], puts[0]["VersionId"]) == (puts[1]["ETag"], puts[1]["VersionId"])
    assert refusal(s3.put_object, **what, **OTHER, Body=CONTENT[:99_000], IfNoneMatch="*")[0] == 412
    copies = [s3.copy_object(**what, **OTHER, CopySource=what, **keyed("mine", "CopySource")) for _ in "ab"]
    assert copies[0]["CopyObjectResult"] == copies[1]["CopyObjectResult"]
    assert len(s3.list_object_versions(Bucket=what["Bucket"])["Versions"]) == 2
    assert s3.get_object(**what, **MINE, VersionId=puts[1]["VersionId"])["Body"].read() == CONTENT[:99_000]
    assert s3.get_object(**what, **OTHER)["Body"].read() == CONTENT[:99_000]
    s3.put_object(**what, Body=b"without a key so far")
    repeat_next(s3, "CopyObject")
    copies = [s3.copy_object(**what, **MINE, CopySource=what) for _ in "ab"]
    assert copies[0]["CopyObjectResult"] == copies[1]["CopyObjectResult"]


def test_forms_and_presigned_urls_bring_keys_under_a_policy_that_demands_them(
    world: ClusterWorld, what: dict[str, str]
) -> None:
    """Goal: the policy's condition sees the algorithm in headers and fields, and lets an upload be completed."""
    s3 = boto(world, signature_version="s3v4")
    denial = {
        "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{what['Bucket']}/*",
        "Condition": {"Null": {f"s3:{PREFIX}algorithm": "true"}},
    }  # fmt: skip
    s3.put_bucket_policy(Bucket=what["Bucket"], Policy=json.dumps({"Statement": [denial]}))
    assert refusal(s3.put_object, **what) == (403, "AccessDenied")
    for fields, status in (({}, 403), (HEADERS, 204)):
        form = s3.generate_presigned_post(
            **what, Fields=fields, Conditions=[{name: fields[name]} for name in fields]
        )
        assert (
            urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("f", b"form")}).status
            == status
        )
    put, get = (s3.generate_presigned_url(method, what | MINE) for method in ("put_object", "get_object"))
    assert urllib3.request("GET", get, headers=HEADERS).data == b"form"
    assert urllib3.request("PUT", put, headers=HEADERS, body=b"url").status == 200
    in_query = boto(world, signature_version="s3").generate_presigned_url("get_object", what | MINE)
    assert urllib3.request("GET", f"{in_query}&{urlencode(HEADERS)}").data == b"url"
    upload = what | {"UploadId": s3.create_multipart_upload(**what, **MINE)["UploadId"]}
    etag = s3.upload_part(**upload, **MINE, PartNumber=1, Body=b"x")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})


def test_malformed_keys_store_nothing() -> None:
    """Goal: no request that mentions a key is stored without one, and no error quotes the key."""
    partial = [dict(some) for count in (1, 2) for some in itertools.combinations(HEADERS.items(), count)]
    spoiled = [
        headers_of(b"short"), HEADERS | {f"{PREFIX}key": "not base64"}, HEADERS | {f"{PREFIX}key-md5": b64(bytes(16))},
        HEADERS | {"x-amz-server-side-encryption": "AES256"},
        HEADERS | {"x-amz-server-side-encryption-aws-kms-key-id": "a"},
    ]  # fmt: skip
    with SimS3() as port:
        port.ask("PUT", "/box")
        for headers in partial + spoiled:
            answer = port.ask("PUT", "/box/k", headers, b"x")
            assert (answer.status, answer.code) == WRONG and HEADERS[
                f"{PREFIX}key"
            ].encode() not in answer.body
        other = port.ask("PUT", "/box/k", HEADERS | {f"{PREFIX}algorithm": "AES128"}, b"x")
        assert (other.status, other.code) == (400, "InvalidEncryptionAlgorithmError")
        assert port.ask("PUT", f"/box/k?{PREFIX}algorithm=AES256", body=b"x").code == WRONG[1]
        assert port.ask("HEAD", "/box/k").status == 404


FOR, PROTO, FAR = "X-Forwarded-For", "X-Forwarded-Proto", "192.0.2.7"


@pytest.mark.parametrize(
    ("says", "trusted", "untrusted"),
    [
        ({}, True, True), ({FOR: FAR, PROTO: "https"}, True, False), ({FOR: "127.0.0.1"}, True, False),
        ({FOR: FAR, PROTO: "http"}, False, False), ({FOR: FAR}, False, False), ({PROTO: "http"}, False, False),
        ({FOR: f"127.0.0.1, {FAR}"}, False, False), ({"X-Real-IP": FAR}, False, False),
    ],
    ids=str,
)  # fmt: skip
def test_a_proxy_on_loopback_is_no_client_on_loopback(
    world: ClusterWorld, what: dict[str, str], says: dict[str, str], trusted: bool, untrusted: bool
) -> None:
    """Goal: over plain HTTP a key is taken only from loopback, or if a trusted proxy says that its client may send it."""
    with contextlib.nullcontext() if trusted else pytest.raises(ClientError, match="secure connection"):
        sending(boto(world), says).put_object(**what, **MINE)
    with SimS3() as port:
        port.ask("PUT", "/box")
        assert port.ask("PUT", "/box/k", HEADERS | says).status == (200 if untrusted else 400)


@pytest.mark.slow
def test_tls_is_enough(tmp_path: Path) -> None:
    """Goal: also if the client is not on loopback. Over TLS, boto3 sends its body in chunks with a trailer."""
    with ClusterWorld(
        tmp_path, 1, replicas=1, tls="auto", environment={"ATOLL_TRUSTED_PROXIES": "127.0.0.1"}
    ) as world:
        s3, what = sending(boto(world), {FOR: FAR}), {"Bucket": "box", "Key": "k"}
        s3.create_bucket(Bucket="box")
        s3.put_object(**what, **MINE, Body=CONTENT)
        assert s3.get_object(**what, **MINE)["Body"].read() == CONTENT


def test_keys_and_hashes_of_plain_bytes_are_kept_nowhere(world: ClusterWorld, what: dict[str, str]) -> None:
    """Goal: SSEC-2, for all files of the peer, its log, audit rows, webhooks and error messages. The same search finds
    the bytes and hashes of a plain object."""
    s3, secret, text = boto(world), SECRETS["mine"], secrets.token_hex(40).encode()
    with Hook() as hook:
        target = json.dumps({"name": "keys", "url": hook.url, "local": True}).encode()
        assert world.call("POST", "/v1/targets", target).status == 201
        rule = {"QueueArn": "arn:atoll:sqs::keys:webhook", "Events": ["s3:ObjectCreated:*"]}
        s3.put_bucket_notification_configuration(
            Bucket=what["Bucket"], NotificationConfiguration={"QueueConfigurations": [rule]}
        )
        s3.put_object(**what, **MINE, Body=text * 1000)
        s3.put_object(**what, **MINE, Body=text)
        s3.copy_object(
            **what, **MINE, CopySource=what, **keyed("mine", "CopySource"), ChecksumAlgorithm="MD5"
        )
        upload = what | {"UploadId": s3.create_multipart_upload(**what, **MINE)["UploadId"]}
        etag = s3.upload_part(**upload, **MINE, PartNumber=1, Body=text)["ETag"]
        s3.complete_multipart_upload(
            **upload, **MINE, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}
        )
        s3.put_object(**what | {"Key": "control"}, Body=text[::-1])
        wait_until(lambda: len(hook.got) >= 5, "all events")
    url = boto(world, signature_version="s3").generate_presigned_url("get_object", what | MINE)
    url += f"&{urlencode(HEADERS)}"
    assert urllib3.request("GET", url).data == text
    signed = boto(world, signature_version="s3v4").generate_presigned_url("get_object", what | MINE)
    form = s3.generate_presigned_post(**what, Conditions=[{f"{PREFIX}key": b64(secret)}])
    errors = [
        urllib3.request("GET", url.replace("/k?", "/j?")),
        urllib3.request("GET", signed.replace("/k?", "/j?"), headers=HEADERS),
        urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("f", b"")}),
    ]  # fmt: skip
    assert [error.status for error in errors] == [403] * 3
    log = world.place(0).log.read_bytes()
    assert f"{PREFIX}key=".encode() in log
    kept = [path.read_bytes() for path in world.place(0).directory.rglob("*") if path.is_file()]
    kept += [
        log,
        repr(hook.got).encode(),
        world.call("GET", "/v1/audit").body,
        *(error.data for error in errors),
    ]

    def found(*values: bytes) -> list[bool]:
        forms = [
            (one, *map(str.encode, (one.hex(), one.hex(" "), b64(one), quote(b64(one), safe=""))))
            for one in values
        ]
        return [any(form in one for form in each for one in kept) for each in forms]

    def traces(plain: bytes) -> tuple[bytes, ...]:
        return plain, hashlib.md5(plain).digest(), crc(plain).encode()

    assert found(*traces(text[::-1])) == [True] * 3
    assert found(secret, b64(secret).encode(), hashlib.md5(secret).digest(), *traces(text)) == [False] * 6
