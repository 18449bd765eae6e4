"""Goal: `atoll doctor` finds what a real proxy changes, names the line that mends it, and changes nothing."""

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from peer.runtime import examine
from tests.support.cli.runner import Atoll
from tests.support.deploy.proxy_world import FILES, PROXIES, S3, Backends, Proxy, proxy_for

Rows = list[dict[str, str]]
Doctor = Callable[..., Rows]
DEFAULTS = {
    "nginx": (
        r"(?m)^ *(gzip|ignore_invalid_headers|merge_slashes|client_max_body_size|proxy_set_header) .*",
        {"host", "metadata", "large body"},
        {"host", "large body", "ETags", "prefix", "clients"},
    ),
    "caddy": (r"compression off|header_up .*", {"encoding"}, {"prefix"}),
    "apache2": (
        r"nocanon|(SetEnv|LimitRequest\w+|ProxyPreserveHost|RequestHeader|AllowEncodedSlashes|MergeSlashes) .*",
        {"names", "host"},
        {"names", "host", "prefix"},
    ),
    "traefik": (
        r"(sanitizePath|encodedCharacters|allowEncoded|middlewares: \[).*",
        {"names", "encoding"},
        {"names"},
    ),
    "haproxy": (r"http-request del-header .*", set(), {"prefix"}),
}
"""The lines of a recipe that replace the proxy's defaults, and the faults without them at S3 and at the API."""


@pytest.fixture(scope="module")
def lone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Backends]:
    with Backends(tmp_path_factory.mktemp("lone"), 1, replicas=1) as world:
        assert world.call("PUT", "/v1/buckets/box").status == 201
        world.call(
            "PUT", "/v1/buckets/box/objects/d/a.html", b"<p>" * 999, headers={"Content-Type": "text/html"}
        )
        world.call("PUT", "/v1/buckets/box/objects/too-small-to-compress", b"x")
        yield world


@pytest.fixture
def doctor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Doctor:
    """Returns the findings about an address, without those about the machine and the cluster."""
    monkeypatch.setattr(examine, "machine", tuple)
    atoll = Atoll(tmp_path, monkeypatch)

    def run(proxy: Proxy, host: str, path: str = "", keys: tuple[str, ...] = ()) -> Rows:
        access, secret = keys or proxy.world.credentials
        monkeypatch.setenv("ATOLL_SECRET_KEY", secret)
        where = ("--endpoint", proxy.url(host) + path, "--ca-file", str(proxy.ca_file))
        rows = atoll("doctor", *where, "--access-key", access, "-o", "json").json
        print(*rows, sep="\n")
        return rows[
            : next((at for at, row in enumerate(rows) if row["check"] in ("health", "cluster")), None)
        ]

    return run


def faults(rows: Rows) -> set[str]:
    return {row["check"] for row in rows if row["state"] != "ok"}


def skipped(rows: Rows) -> set[str]:
    return {row["check"] for row in rows if row["message"].startswith("skipped")}


@pytest.mark.parametrize("name", PROXIES)
def test_the_recipes_pass_every_check(lone: Backends, doctor: Doctor, name: str) -> None:
    with proxy_for(lone, name) as proxy:
        for where in ((S3,), (FILES,), (FILES, "/dav/"), (FILES, "/dav/box")):
            (row,) = doctor(proxy, *where)
            assert row["state"] == "ok" and "large body, conditions" in row["message"]


@pytest.mark.slow
@pytest.mark.parametrize("name", PROXIES)
def test_what_the_defaults_of_a_proxy_break_is_found(lone: Backends, doctor: Doctor, name: str) -> None:
    lines, at_s3, at_api = DEFAULTS[name]
    with proxy_for(lone, name, edits={lines: ""}) as proxy:
        s3, api = doctor(proxy, S3), doctor(proxy, FILES)
    assert (faults(s3), faults(api)) == (at_s3, at_api)
    assert all(f"{name.rstrip('2')}: " in row["remedy"].lower() for row in s3 + api if row["state"] != "ok")


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/webdav/", "/files/box"])
def test_the_line_that_doctor_names_mends_the_listing_under_another_path(
    lone: Backends, doctor: Doctor, path: str
) -> None:
    def mapped(line: str) -> dict[str, str]:
        passing = f"proxy_pass http://atoll_api/dav/; proxy_set_header X-Forwarded-For $remote_addr; {line}"
        return {"(?=location / )": f"location /{path.split('/')[1]}/ {{ {passing} }}\n"}

    with proxy_for(lone, "nginx", edits=mapped("")) as proxy:
        (row,) = [row for row in doctor(proxy, FILES, path) if row["check"] == "listing"]
    assert row["state"] == "problem" and "deletes local files" in row["message"]
    with proxy_for(lone, "nginx", edits=mapped(re.findall("nginx: `(.*?)`", row["remedy"])[0])) as proxy:
        assert [row["state"] for row in doctor(proxy, FILES, path)] == ["ok"]


@pytest.mark.parametrize(
    ("dropped", "fault"), [("If-Match If-None-Match Range", "conditions"), ("Authorization", "address")]
)
def test_nothing_changes_even_if_headers_are_dropped(
    lone: Backends, doctor: Doctor, dropped: str, fault: str
) -> None:
    def stored() -> Any:
        with proxy_for(lone, "nginx") as plain:
            s3 = plain.boto()
            answers = (
                s3.list_buckets(),
                s3.list_object_versions(Bucket="box"),
                s3.list_multipart_uploads(Bucket="box"),
            )
        return [answer | {"ResponseMetadata": None} for answer in answers]

    with proxy_for(lone, "nginx") as proxy:
        everybody = {
            "Effect": "Allow",
            "Principal": "*",
            "Action": "s3:PutObject",
            "Resource": "arn:aws:s3:::box/*",
        }
        proxy.boto().put_bucket_policy(
            Bucket="box", Policy=json.dumps({"Version": "2012-10-17", "Statement": [everybody]})
        )
        proxy.boto().put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    before, lines = stored(), "".join(f'proxy_set_header {name} "";' for name in dropped.split())
    edits = {
        "(?=proxy_http_version)": f"{lines} access_log sent.log sent;",
        r"\A": 'log_format sent "$host $request_method $request_uri";',
    }
    with proxy_for(lone, "nginx", edits=edits) as proxy:
        for where in ((S3,), (S3, "/box"), (FILES,), (FILES, "/dav/box")):
            assert faults(doctor(proxy, *where)) == {fault}
        logged = {tuple(line.split(" ", 2)) for line in (proxy.home / "sent.log").read_text().splitlines()}
        writes = [request for request in logged if request[1] not in ("GET", "HEAD", "PROPFIND")]
        assert bool(writes) == (fault == "conditions")
        for host, method, target in writes:  # again, complete and without any of their headers
            assert proxy.call(host, method, target, b"").status >= 400
    assert stored() == before


def test_a_cache_that_turns_head_into_get_is_found(lone: Backends, doctor: Doctor) -> None:
    """As Cloudflare does, for some endings only."""
    edits = {
        r"\A": "proxy_cache_path cache keys_zone=static:1m; map $uri $zone { ~[.]jpg$ static; default off; }",
        "(?=proxy_http_version)": "proxy_cache $zone;",
    }
    with proxy_for(lone, "nginx", edits=edits) as proxy:
        (row,) = [row for row in doctor(proxy, S3) if row["state"] != "ok"]
        assert row["check"] == "HEAD" and "Cloudflare" in row["remedy"]


def test_what_a_new_caddy_drops_is_named(lone: Backends, doctor: Doctor) -> None:
    with proxy_for(lone, "caddy", edits={"(?=header_up)": "header_up -x-amz-meta-a_b.c\n"}) as proxy:
        (row,) = [row for row in doctor(proxy, S3) if row["state"] != "ok"]
        assert row["state"] == "warning" and "with _ or ." in row["message"] and "2.11.4" in row["remedy"]


def test_a_proxy_that_refuses_all_uploads_does_not_pass(lone: Backends, doctor: Doctor) -> None:
    with proxy_for(
        lone, "nginx", edits={"(?=proxy_http_version)": "limit_except GET { deny all; }"}
    ) as proxy:
        assert faults(doctor(proxy, S3)) == {"address"}


def test_what_a_key_may_not_do_is_skipped_and_said(lone: Backends, doctor: Doctor) -> None:
    assert lone.call("POST", "/v1/users", b'{"name": "ann", "password": "correct horse"}').status == 201
    key = json.loads(lone.atoll("key", "create", "--user", "ann", "-o", "json").stdout)
    with proxy_for(lone, "nginx") as proxy:
        for host in (S3, FILES):
            rows = doctor(proxy, host, keys=(key["access_key"], key["secret_key"]))
            assert not faults(rows) and skipped(rows) == {"conditions"}
            assert skipped(doctor(proxy, host, keys=(key["access_key"], "wrong"))) == {"address"}
        (row,) = doctor(proxy, FILES, "/dav/mistyped")
        assert row["state"] == "warning" and "no drive or folder" in row["message"]
        assert faults(doctor(proxy, S3, keys=("AKNONE", "wrong"))) == {"address"}


def test_a_peer_passes_without_a_proxy(lone: Backends) -> None:
    for url in (lone.place(0).s3_url, lone.place(0).api_url + "/dav"):
        ran = lone.atoll(
            "doctor", "--endpoint", url, "--credentials-file", str(lone.place(0).directory / "root.json")
        )
        assert "large body, conditions" in ran.stdout and "proxy" not in ran.stdout, ran.stdout + ran.stderr
