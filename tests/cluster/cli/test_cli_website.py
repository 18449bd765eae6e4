"""`atoll bucket website`, and where peers serve websites."""

import http.client
import json
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from atoll.errors import Invalid
from peer.runtime.settings import PeerConfig
from tests.support.cli.runner import Atoll, on_cluster
from tests.support.cluster.world import ClusterWorld

atoll = pytest.fixture(on_cluster)


def visit(url: str) -> tuple[int, bytes]:
    parts = urlsplit(url)
    with closing(http.client.HTTPConnection("127.0.0.1", parts.port, timeout=60)) as connection:
        connection.request("GET", parts.path, headers={"Host": parts.netloc})
        answer = connection.getresponse()
        return answer.status, answer.read()


def change(atoll: Atoll, bucket: str, setting: str, value: Any) -> None:
    assert (
        atoll("bucket", "setting", bucket, setting, "--set", "-", stdin=json.dumps(value).encode()).code == 0
    )


def test_publishing_opens_the_site_at_every_peer_and_keeps_other_statements(
    cluster: ClusterWorld, atoll: Atoll, bucket: str
) -> None:
    for key in ("home.html", "drafts/a"):
        atoll("put", "-", f"{bucket}/{key}", stdin=key.encode())
    denial = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/drafts/*",
    }
    change(atoll, bucket, "policy", {"policy": json.dumps({"Statement": denial})})
    assert atoll("bucket", "website", bucket, "--publish", "--index", "home.html").code == 0
    again = atoll("bucket", "website", bucket, "--publish", "-o", "json")
    assert "everybody may read" in again.err and len(atoll("bucket", "policy", bucket).json["Statement"]) == 2
    urls = [f"http://{bucket}.site.localhost:{cluster.place(peer).port}/" for peer in range(3)]
    assert again.json["address"] in urls
    assert [visit(url) for url in urls] == [(200, b"home.html")] * 3
    assert visit(f"{urls[0]}drafts/a")[0] == 403
    assert atoll("bucket", "website", bucket, "--remove").code == 0
    assert [visit(url)[0] for url in urls] == [404] * 3


def test_the_command_says_why_visitors_would_get_no_page(atoll: Atoll, bucket: str) -> None:
    change(atoll, bucket, "website", {"index": "index.html"})
    said = atoll("bucket", "website", bucket).err
    assert "has no policy" in said and "has no index.html" in said
    atoll("put", "-", f"{bucket}/index.html", stdin=b"x")
    done = atoll("bucket", "website", bucket, "--publish", "--error", "/oops.html", "-o", "json")
    assert "has no" not in done.err and done.json["error"] == "oops.html"


@pytest.mark.parametrize("obstacle", ["block_public_policy", "restrict_public_buckets", "index"])
def test_a_refused_publication_changes_nothing(atoll: Atoll, bucket: str, obstacle: str) -> None:
    if obstacle != "index":
        change(atoll, bucket, "public-access-block", {obstacle: True})
    assert atoll(
        "bucket", "website", bucket, "--publish", "--index", "a/b" if obstacle == "index" else "a"
    ).code
    assert (
        "no website" in atoll("bucket", "website", bucket).err
        and "no policy" in atoll("bucket", "policy", bucket).err
    )


def test_the_api_port_refuses_the_names_of_sites(cluster: ClusterWorld) -> None:
    """Goal: SITE-1."""
    for path in ("/", "/v1/buckets"):
        assert cluster.call("GET", path, headers={"Host": "localhost"}).status == 200
        for header in ("Host", "X-Forwarded-Host"):
            for host in ("site.localhost", "a.SITE.localhost.:1"):
                assert cluster.call("GET", path, headers={header: host}).status == 403


def test_the_site_domain_is_apart_from_all_other_names(tmp_path: Path) -> None:
    def url(**options: Any) -> str:
        return PeerConfig(data=tmp_path, **options).sites.url_of("a")

    names = {
        "public_url": "https://files.example.org",
        "domain": "s3.example.com",
        "advertise": "one.example.test",
    }
    for wrong in (
        *("192.0.2.1", "::1", "a.1", "sites.example.net:80", "*.example.net", "localhost", "example.test"),
        *("FILES.example.org.", "example.org", "example.com", "s3.example.com", "sites.s3.example.com"),
    ):
        with pytest.raises(Invalid, match="--site-domain"):
            url(site_domain=wrong, **names)
    assert url(site_domain="Sites.example.org", **names) == "https://a.sites.example.org/"
    assert url(site_domain="b.test", public_url="https://c.test:7401", tls="auto") == "https://a.b.test:7400/"
    assert url(**names) == "http://a.site.localhost:7400/"
    assert url(domain="localhost") == "" == url(site_domain="")
