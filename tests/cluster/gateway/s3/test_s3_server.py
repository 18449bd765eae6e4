"""The S3 port: connection limits, metrics and host names."""

import asyncio
import socket
import urllib.request
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import urllib3

from peer.gateway.http.accounting import Requests
from peer.gateway.http.limits import HttpLimits
from peer.gateway.s3.context import S3Context
from peer.gateway.s3.routes import KINDS
from peer.gateway.s3.server import S3Server
from tests.support.api.steps import no_objects
from tests.support.bare_parts import always_healthy, no_master
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until


def test_an_idle_connection_is_closed() -> None:
    """Goal: an idle connection is closed after `idle_connection_s`."""

    async def work() -> None:
        stand_in: Any = SimpleNamespace(me="ab" * 8)
        limits = HttpLimits(idle_connection_s=0.05)
        context = S3Context(
            objects=no_objects(),
            accounts=stand_in,
            replica=stand_in,
            targets=stand_in,
            limits=limits,
            requests=Requests("s3", KINDS),
            health=always_healthy,
            encrypt=no_master,
        )
        s3 = S3Server(context)
        port = await s3.start("127.0.0.1", 0)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET /hal")
        assert await asyncio.wait_for(reader.read(), 10) == b""
        writer.close()
        await s3.stop()

    asyncio.run(work())


def test_metrics_have_series_for_the_s3_port(cluster: ClusterWorld) -> None:
    """Goal: /metrics has series for the requests of the S3 port, with the label `api="s3"`."""
    page = cluster.call("GET", "/metrics").body.decode()
    assert 'atoll_http_requests_in_flight{api="s3"}' in page
    assert 'atoll_http_request_duration_seconds_count{api="s3",operation="put_object"}' in page


@pytest.mark.parametrize(
    ("host", "bucket"),
    [
        ("photos.s3.example.org", "photos"),
        ("photos.S3.Example.ORG:7400", "photos"),
        ("photos.s3.example.org.", "photos"),
        ("my.photos.s3.example.org.:7400", "my.photos"),
        ("s3.example.org:7400", ""),
        ("s3.example.org.", ""),
        ("photoss3.example.org", ""),
        ("photos.s3.example.org.example.com", ""),
        ("127.0.0.1:7400", ""),
        ("[::1]:7400", ""),
        ("", ""),
    ],
)
def test_only_a_subdomain_of_the_configured_domain_names_a_bucket(host: str, bucket: str) -> None:
    """Goal: the host BUCKET.DOMAIN names the bucket, in any spelling. With any other host the path does."""
    stand_in: Any = None
    context = S3Context(
        objects=no_objects(), accounts=stand_in, replica=stand_in, targets=stand_in, limits=HttpLimits(),
        requests=Requests("s3", KINDS), domain="S3.example.org", health=always_healthy, encrypt=no_master,
    )  # fmt: skip
    assert context.bucket_at(host) == bucket
    context.domain = ""
    assert context.bucket_at(host) == ""


def test_boto3_can_name_the_bucket_in_the_host_or_the_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: with --domain, boto3 can name the bucket in the host, over TLS and in presigned URLs. Requests with the bucket
    in the path still work."""
    resolve = socket.getaddrinfo

    def resolved(host: Any, *more: Any, **options: Any) -> Any:
        return resolve("127.0.0.1" if str(host).endswith("s3.test") else host, *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolved)
    options = ["--domain", "S3.test", "--partition-power", "8"]
    with ClusterWorld(tmp_path, 1, replicas=1, options=options, tls="auto") as world:
        url = f"https://s3.test:{world.place(0).port}"
        s3 = boto(world, url=url, s3={"addressing_style": "virtual"})
        s3.create_bucket(Bucket="box")
        s3.put_object(Bucket="box", Key="a/ü key", Body=b"bytes")
        assert [one["Key"] for one in s3.list_objects_v2(Bucket="box")["Contents"]] == ["a/ü key"]
        link = s3.generate_presigned_url("get_object", {"Bucket": "box", "Key": "a/ü key"})
        assert link.startswith(f"https://box.s3.test:{world.place(0).port}/a/")
        with urllib.request.urlopen(link, timeout=30, context=world.trust()) as answer:
            assert answer.read() == b"bytes"
        for other in (boto(world, url=url, s3={"addressing_style": "path"}), boto(world)):
            assert other.get_object(Bucket="box", Key="a/ü key")["Body"].read() == b"bytes"


@pytest.mark.slow
def test_minios_health_checks_follow_the_cluster(tmp_path: Path) -> None:
    """Goal: `live` holds without a majority, the others do not, and `maintenance` warns before a stop costs it."""

    def statuses() -> list[int]:
        checks = "live", "ready", "cluster", "cluster/read", "cluster?maintenance=true"
        url = f"{world.place(0).s3_url}/minio/health"
        return [urllib3.request("GET", f"{url}/{one}", retries=False, timeout=30).status for one in checks]

    with ClusterWorld(tmp_path, 3) as world:
        wait_until(lambda: statuses() == [200] * 5, "all checks pass")
        world.kill(1)
        wait_until(lambda: statuses() == [200, 200, 200, 200, 412], "this peer is needed")
        world.kill(2)
        wait_until(lambda: statuses() == [200, 503, 503, 503, 503], "the majority is lost")
