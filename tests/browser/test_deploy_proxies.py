"""The files in deploy/ for nginx, Caddy, Apache and Traefik, in those proxies in front of live peers."""

import base64
import gzip
import hashlib
import json
import os
import secrets
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509 import load_pem_x509_certificate

from tests.support.cluster.tools import MIB
from tests.support.console.browser import browsers, load_rest, page_of, until
from tests.support.dav.client import basic
from tests.support.deploy.proxy_world import CLIENT, DOMAIN, FILES, PROXIES, S3, Backends, Proxy, proxy_for
from tests.support.s3.programs import aws, rclone, same
from tests.support.waiting import wait_until

PASSWORD = "correct horse"


@pytest.fixture(scope="module")
def lone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Backends]:
    with Backends(tmp_path_factory.mktemp("lone"), 1, replicas=1) as world:
        yield world


@pytest.fixture(scope="module", params=PROXIES)
def proxy(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxy]:
    """Each proxy in front of three peers. A test that kills one starts it again."""
    with Backends(tmp_path_factory.mktemp("three")) as world, proxy_for(world, request.param) as running:
        yield running


def new_bucket(proxy: Proxy) -> str:
    name = f"b-{secrets.token_hex(4)}"
    proxy.boto().create_bucket(Bucket=name)
    return name


def answering(proxy: Proxy, host: str, count: int = 30) -> set[str]:
    """The peers that answer `count` requests to a port: how the ids of their answers begin."""
    answers = [proxy.call(host, "GET", "/health") for _ in range(count)]
    assert all(answer.status < 500 for answer in answers), answers
    return {answer.headers["x-request-id"][:8] for answer in answers}


def wait_for_all(proxy: Proxy) -> None:
    wait_until(
        lambda: all(len(answering(proxy, host)) == 3 for host in (S3, FILES)), "all peers get requests"
    )


@pytest.mark.parametrize("name", PROXIES)
def test_both_ports_work_past_two_dead_peers_and_know_the_client(lone: Backends, name: str) -> None:
    with proxy_for(lone, name) as proxy:
        s3, bucket, body = proxy.boto(), new_bucket(proxy), os.urandom(2 * MIB)
        about = {"Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
        s3.put_object(Bucket=bucket, Key="a", Body=body)
        for network, status in (("127.0.0.1", 403), (CLIENT, 200)):
            statements = [
                about | {"Effect": "Allow", "Condition": {"IpAddress": {"aws:SourceIp": network}}},
                about | {"Effect": "Deny", "Condition": {"Bool": {"aws:SecureTransport": "false"}}},
            ]
            s3.put_bucket_policy(
                Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements})
            )
            forged = {"X_Forwarded_For": "127.0.0.1", "X_Forwarded_Proto": "http"}
            assert proxy.call(S3, "GET", f"/{bucket}/a", **forged).status == status
        assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == body
        asked = json.dumps({"bucket": bucket, "key": "a"})
        link = proxy.call(FILES, "POST", "/v1/shares", asked, Authorization=lone.authorization).json["url"]
        assert link.startswith(proxy.url(FILES) + "/s/")
        assert proxy.call(FILES, "GET", urlsplit(link).path).body == body


@pytest.mark.slow
@pytest.mark.parametrize("name", PROXIES)
def test_webdav_passes(lone: Backends, name: str) -> None:
    with proxy_for(lone, name) as proxy:
        ask = partial(proxy.call, FILES, Authorization=basic(":".join(lone.credentials)))
        drive, body = f"/dav/{new_bucket(proxy)}", os.urandom(2 * MIB)
        assert proxy.call(FILES, "OPTIONS", "/").headers["dav"] == "1, 2"
        assert proxy.call(FILES, "PUT", f"{drive}/a", body).headers["www-authenticate"].startswith("Basic")
        assert ask("MKCOL", f"{drive}/d").status == 201
        assert ask("PUT", f"{drive}/d/a%20%25", iter([body])).status == 201
        assert ask("MOVE", f"{drive}/d", Destination=f"{proxy.url(FILES)}{drive}/e").status == 201
        assert b"/e/a%20%25<" in ask("PROPFIND", f"{drive}/e", Depth="1").body
        assert ask("GET", f"{drive}/e/a%20%25").body == body
        wish = '<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>'
        token = ask("LOCK", f"{drive}/e", wish).headers["lock-token"]
        assert ask("DELETE", f"{drive}/e").status == 423
        assert ask("DELETE", f"{drive}/e", If=f"({token})").status == 204


@pytest.mark.slow
@pytest.mark.parametrize("name", PROXIES)
def test_signed_headers_may_be_consumed(lone: Backends, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("botocore.auth.SIGNED_HEADERS_BLACKLIST", [])
    with proxy_for(lone, name) as proxy:
        path = f"/{new_bucket(proxy)}/a"
        for method, body, headers in (
            ("PUT", b"abc", {"Expect": "100-continue"}),
            ("GET", None, {"Content-Length": "0"}),
            ("DELETE", None, {"Content-Length": "0"}),
        ):
            request = AWSRequest(method, proxy.url(S3) + path, headers, body)
            S3SigV4Auth(Credentials(*lone.credentials), "s3", "us-east-1").add_auth(request)
            assert proxy.call(S3, method, path, body, **request.headers).status in (200, 204), method


@pytest.mark.outside
def test_the_etag_of_an_answer_that_apache_compressed_is_good_for_one_save(lone: Backends) -> None:
    with proxy_for(lone, "apache2", edits={"SetEnv no-gzip 1": ""}) as proxy:
        ask = partial(proxy.call, FILES, Authorization=basic(":".join(lone.credentials)))
        path = f"/dav/{new_bucket(proxy)}/a.txt"
        ask("PUT", path, b"text" * 999, Content_Type="text/plain")
        etag = ask("GET", path, Accept_Encoding="gzip").headers["etag"]
        assert etag.endswith('-gzip"')
        assert [ask("PUT", path, body, If_Match=etag).status for body in (b"1", b"2")] == [204, 412]


@pytest.mark.slow
def test_keys_headers_and_bytes_pass_unchanged(proxy: Proxy) -> None:
    s3, bucket = proxy.boto(signature_version="s3v4"), new_bucket(proxy)
    keys = ["a//b", "/a", "a/../b", "./c", "d/", "a b+ü%2F?#&=;", "[x]|{y}^`'\"*", "ü" * 512]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == key.encode()
    assert {one["Key"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]} == set(keys)
    metadata = {"a_b": "1", "a.b": "2"} | {f"n{number}": "x" * 20 for number in range(70)}
    packed = gzip.compress(b"hello" * 100)
    s3.put_object(Bucket=bucket, Key="gz", Body=packed, ContentEncoding="gzip", Metadata=metadata)
    told = s3.head_object(Bucket=bucket, Key="gz")["Metadata"]
    assert {
        name.lower() if proxy.name in ("caddy", "traefik") else name: one for name, one in told.items()
    } == metadata
    etag = s3.put_object(Bucket=bucket, Key="page", Body=b"<p>" * 1000, ContentType="text/html")["ETag"]

    def signed(key: str) -> str:
        url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key})
        return str(url).removeprefix(proxy.url(S3))

    assert proxy.call(S3, "GET", signed("gz"), Accept_Encoding="").body == packed
    assert proxy.call(S3, "GET", signed("page"), Accept_Encoding="gzip").headers["etag"] == etag
    assert proxy.call(S3, "GET", signed("page"), Range="bytes=1-3").body == b"p><"
    s3.put_object(Bucket=bucket, Key="open", Body=b"open", ACL="public-read")
    assert proxy.call(S3, "GET", "/open", Host=f"{bucket}.{DOMAIN}:{proxy.port}").body == b"open"
    assert not any(b"Signature" in log.read_bytes() for log in proxy.home.glob("*.log"))


@pytest.mark.slow
def test_large_uploads_pass_in_one_request_and_in_parts(proxy: Proxy) -> None:
    s3, bucket, body = proxy.boto(), new_bucket(proxy), os.urandom(200 * MIB)
    s3.put_object(Bucket=bucket, Key="whole", Body=body)
    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=half)["ETag"]}
        for number, half in enumerate((body[: 100 * MIB], body[100 * MIB :]), 1)
    ]
    done = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert done["Location"] == f"{proxy.url(S3)}/{bucket}/parts"
    pieces = (body[at : at + MIB] for at in range(0, len(body), MIB))
    path = f"/v1/buckets/{bucket}/objects/chunked"
    assert proxy.call(FILES, "PUT", path, pieces, Authorization=proxy.world.authorization).status == 200
    for key in ("whole", "parts", "chunked"):
        assert hashlib.sha256(s3.get_object(Bucket=bucket, Key=key)["Body"].read()).digest() == (
            hashlib.sha256(body).digest()
        )


@pytest.mark.slow
def test_a_client_that_asks_before_a_large_upload_learns_why_it_is_refused(proxy: Proxy) -> None:
    """Goal: the client does not merely see its connection end. nginx asks for the body itself, and discards it."""
    with closing(proxy.connection(FILES)) as connection:
        headers = {"Expect": "100-continue", "Content-Length": str(30 * MIB)}
        connection.request("PUT", "/v1/buckets/any/objects/a", headers=headers)
        with connection.sock.makefile("rb") as answer:
            if (line := answer.readline()).startswith(b"HTTP/1.1 100"):
                connection.send(bytes(30 * MIB))
                _, line = answer.readline(), answer.readline()
    assert line.startswith(b"HTTP/1.1 401")


@pytest.mark.slow
def test_command_line_clients_copy_a_tree_there_and_back(proxy: Proxy, tree: Path, tmp_path: Path) -> None:
    bucket, cli, clone = new_bucket(proxy), aws(proxy.world, tmp_path), rclone(proxy.world, tmp_path)
    cli.environment |= {"AWS_ENDPOINT_URL": proxy.url(S3), "AWS_CA_BUNDLE": str(proxy.ca_file)}
    clone.environment["RCLONE_CONFIG_ATOLL_ENDPOINT"] = proxy.url(S3)
    clone.trust = ("--ca-cert", str(proxy.ca_file))
    cli.run("s3", "sync", tree, f"s3://{bucket}/aws")
    clone.run("copy", f"atoll:{bucket}/aws", tmp_path / "first")
    clone.run("copy", tmp_path / "first", f"atoll:{bucket}/rclone")
    cli.run("s3", "sync", f"s3://{bucket}/rclone", tmp_path / "second")
    assert same(tree, tmp_path / "second")
    large, front = tree / "sub/deep/large", ("--endpoint", proxy.url(FILES), "--ca-file", str(proxy.ca_file))
    for words in (("put", str(large), f"{bucket}/own"), ("get", f"{bucket}/own", str(tmp_path / "own"))):
        done = proxy.world.atoll(*words, *front)
        assert done.returncode == 0, done.stderr
    assert (tmp_path / "own").read_bytes() == large.read_bytes()


@pytest.mark.slow
def test_requests_spread_over_the_peers_and_none_fails_while_one_is_dead(proxy: Proxy) -> None:
    s3, bucket, body = proxy.boto(), new_bucket(proxy), os.urandom(3 * MIB)
    wait_for_all(proxy)

    def work(number: int) -> None:
        s3.put_object(Bucket=bucket, Key=str(number), Body=body)
        assert s3.get_object(Bucket=bucket, Key=str(number))["Body"].read() == body
        assert proxy.call(FILES, "POST", "/v1/console", b"{}").status == 200

    proxy.world.kill(0)
    try:
        logged = proxy.log.stat().st_size
        if proxy.name != "traefik":  # which tries no second peer
            answering(proxy, S3)  # requests without a body pass at once
        proxy.wait_until_missed(0, after=logged)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(work, range(12)))
        assert len(answering(proxy, S3)) == len(answering(proxy, FILES)) == 2
    finally:
        proxy.world.start(0)
        proxy.world.wait_ready(0)
    wait_for_all(proxy)


@pytest.mark.slow
def test_events_arrive_one_by_one(proxy: Proxy) -> None:
    """Goal: a stream of only a few bytes is not held back in a buffer."""
    with closing(proxy.connection(FILES)) as connection:
        connection.request(
            "GET", "/v1/events?types=ring", headers={"Authorization": proxy.world.authorization}
        )
        stream = connection.getresponse()
        assert stream.getheader("Content-Type") == "text/event-stream"
        beats = (line for line in stream if line.startswith(b":"))
        assert next(beats) and next(beats)


@pytest.mark.slow
def test_the_page_keeps_its_user_over_a_reload_and_follows_the_death_of_its_peer(
    proxy: Proxy, tmp_path: Path
) -> None:
    """Goal: also if the dead peer is the one that has sent the page its events. So each peer dies in turn."""
    world, file = proxy.world, tmp_path / "letter.txt"
    file.write_text("Dear reader")
    wanted = json.dumps({"name": "op", "password": PASSWORD, "role": "operator"}).encode()
    assert world.call("POST", "/v1/users", wanted).status == 201
    key = load_pem_x509_certificate((proxy.home / "cert.pem").read_bytes()).public_key()
    known = base64.b64encode(
        hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()
    )
    with (
        browsers(f"--ignore-certificate-errors-spki-list={known.decode()}") as browser,
        page_of(browser, proxy.url(FILES)) as page,
    ):
        until(page, "Sign in")
        page.get_by_role("button", name="Create an account").click()
        page.get_by_label("Name", exact=True).fill("ann")
        page.get_by_label("Password").fill(PASSWORD)
        page.keyboard.press("Enter")
        until(page, "Drop files here")
        load_rest(page)
        page.get_by_role("button", name="Upload", exact=True).first.click()
        with page.expect_file_chooser() as chooser:
            page.get_by_role("menuitem", name="Upload files").click()
        chooser.value.set_files(file)
        until(page, "1 file stored")
        page.reload()
        page.locator("virtual-list").get_by_text("letter.txt").click()
        until(page, "Dear reader", "aside")
        assert [cookie["secure"] for cookie in page.context.cookies()] == [True]
        with page_of(browser, proxy.url(FILES) + "/admin") as room:
            asked: set[str] = set()
            room.on("request", lambda request: asked.add(urlsplit(request.url).netloc))
            until(room, "Sign in")
            room.get_by_label("Name or e-mail").fill("op")
            room.get_by_label("Password").fill(PASSWORD)
            room.keyboard.press("Enter")
            until(room, "All is well")
            room.reload()
            for index in range(3):
                until(room, "All is well")
                world.kill(index)
                try:
                    until(room, f"peer-{index + 1} is down")
                finally:
                    world.start(index)
                    world.wait_ready(index)
            assert asked - {""} == {f"{FILES}:{proxy.port}"}


@pytest.mark.slow
def test_env_warns_that_its_address_passes_the_proxy_by(lone: Backends) -> None:
    with proxy_for(lone, "nginx") as proxy:
        ran = lone.atoll("--endpoint", proxy.url(FILES), "--ca-file", str(proxy.ca_file), "env")
    assert ran.returncode == 0 and "past the proxy and without TLS" in ran.stderr, ran.stderr
    assert lone.atoll("env").stderr == ""
