"""GET /metrics of live peers: who may read it, what it counts, and that clients cannot make it grow."""

import math
import re
import socket
from pathlib import Path
from urllib.parse import quote

import pytest
from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families

from gossip.config import Config
from peer.gateway.api.context import OPERATIONS
from peer.gateway.metrics.cluster import FLAGS, PARTITIONS, STATES, VERDICTS
from peer.gateway.s3.routes import KINDS
from tests import ROOT
from tests.support.cluster.world import ClusterWorld

DOCUMENT = ROOT / "docs" / "internals" / "metrics.md"
MANUAL = ROOT / "docs" / "monitoring.md"
LIBRARY = ("process_", "python_")
"""Prefixes of the metrics that prometheus_client adds about the process."""
STATUS = re.compile(r"[1-5][0-9][0-9]")
MEMBER = re.compile(r"[0-9a-f]{16}")

Series = dict[tuple[str, frozenset[tuple[str, str]]], float]


def families(cluster: ClusterWorld, peer: int = 0) -> list[Metric]:
    answer = cluster.call("GET", "/metrics", peer=peer)
    assert answer.status == 200, answer.body
    return list(text_string_to_metric_families(answer.body.decode()))


def series(cluster: ClusterWorld, peer: int = 0) -> Series:
    """The value of every sample, by its name and labels."""
    return {
        (sample.name, frozenset(sample.labels.items())): sample.value
        for family in families(cluster, peer)
        for sample in family.samples
    }


def number(found: Series, name: str, **labels: str) -> float:
    """The value of a sample. Raises KeyError if there is none with this name and these labels."""
    return found[name, frozenset(labels.items())]


def test_metrics_need_credentials_and_come_in_both_formats(cluster: ClusterWorld) -> None:
    """Goal: /metrics answers 401 without credentials, 403 with wrong ones, and the root key gets it in both of its
    formats."""
    assert cluster.call("GET", "/metrics", authorised=False).status == 401
    wrong = {"Authorization": "Bearer nobody:nothing"}
    assert cluster.call("GET", "/metrics", headers=wrong).status == 403
    plain = cluster.call("GET", "/metrics")
    assert plain.status == 200 and plain.headers["content-type"].startswith("text/plain; version=0.0.4")
    modern = cluster.call(
        "GET", "/metrics", headers={"Accept": "application/openmetrics-text; version=1.0.0"}
    )
    assert modern.headers["content-type"].startswith("application/openmetrics-text")
    assert modern.body.endswith(b"# EOF\n")
    assert cluster.call("POST", "/metrics").status == 405
    assert cluster.call("GET", "/metrics?name=x").code == "InvalidArgument"


def test_metrics_public_opens_only_the_metrics_path(tmp_path: Path) -> None:
    """Goal: `--metrics-public` opens /metrics and no other path to requests without credentials, while it is given."""
    with ClusterWorld(tmp_path, 1, options=["--metrics-public"]) as world:
        assert world.call("GET", "/metrics", authorised=False).status == 200
        for path in ("/v1/cluster", "/metrics/", "/metrics/x", "//metrics"):
            assert world.call("GET", path, authorised=False).status == 401
        assert world.stop(0) == 0
        world.forget_connections()
        world.restart(0)
        assert world.call("GET", "/metrics", authorised=False).status == 401


def test_metric_names_follow_the_prometheus_conventions(cluster: ClusterWorld) -> None:
    """Goal: every metric has the prefix `atoll_`, a base unit and a description. Counters end in `_total`, histograms in
    `_seconds`."""
    for family in families(cluster):
        assert family.documentation, family.name
        if family.name.startswith(LIBRARY):
            continue
        assert re.fullmatch(r"atoll(_[a-z]+)+", family.name), family.name
        assert not re.search(r"_(ms|us|milliseconds|kib|mib|minutes|percent|count|sum)(_|$)", family.name)
        assert family.type in ("counter", "gauge", "histogram"), family.name
        if family.type == "histogram":
            assert family.name.endswith("_seconds")
        if family.type == "counter":
            assert all(sample.name.endswith("_total") for sample in family.samples)


def test_every_metric_is_documented(cluster: ClusterWorld) -> None:
    """Goal: docs/internals/metrics.md lists exactly the metrics that a peer exports, and the manual names no other."""
    told = set()
    for family in families(cluster):
        if not family.name.startswith(LIBRARY):
            told.add(family.name + ("_total" if family.type == "counter" else ""))
    named = set(re.findall(r"^\| `(atoll_[a-z_]+)", DOCUMENT.read_text(), re.MULTILINE))
    assert told == named
    advice = MANUAL.read_text() + DOCUMENT.read_text().split("## Where to look")[1].partition("\n## ")[0]
    assert set(re.findall(r"`(atoll_[a-z_]+)", advice)) <= told


def test_the_help_of_the_health_score_names_its_limit(cluster: ClusterWorld) -> None:
    family = next(family for family in families(cluster) if family.name == "atoll_gossip_health_score")
    assert family.documentation.endswith(f"up to {Config().awareness_max}.")


def test_requests_are_counted_by_operation_and_status(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: each request of a client is counted by operation and status, with its duration and the bytes of its body."""
    path, body = f"/v1/buckets/{bucket}/objects/some", b"x" * 300_000
    before = series(cluster)
    assert cluster.call("PUT", path, body).status == 200
    assert cluster.call("GET", path).body == body
    assert cluster.call("HEAD", path).status == 200
    assert cluster.call("GET", path + "/none").status == 404
    assert cluster.call("DELETE", path).status == 204
    after = series(cluster)

    def grown(name: str, **labels: str) -> float:
        return number(after, name, **labels) - before.get((name, frozenset(labels.items())), 0.0)

    for operation, code in (
        ("put_object", "200"), ("get_object", "200"), ("get_object", "404"), ("head_object", "200"),
        ("delete_object", "204"),
    ):  # fmt: skip
        counted = grown("atoll_http_requests_total", api="api", operation=operation, code=code)
        assert counted == 1, (operation, code)
    assert grown("atoll_http_request_duration_seconds_count", api="api", operation="get_object") == 2
    assert grown("atoll_http_request_duration_seconds_sum", api="api", operation="put_object") > 0
    assert (
        grown("atoll_http_request_duration_seconds_bucket", api="api", operation="put_object", le="+Inf") == 1
    )
    assert len(body) <= grown("atoll_http_request_body_bytes_total", api="api") < len(body) + 100
    assert grown("atoll_http_response_body_bytes_total", api="api") > len(body)
    assert number(after, "atoll_http_requests_in_flight", api="api") >= 1, "the one for this page"
    assert grown("atoll_rows_commits_total") > 0 and grown("atoll_rpc_calls_total", kind="calls") > 0
    commits = grown("atoll_disk_operation_duration_seconds_count", disk="rows", operation="commit")
    assert commits > 0


def test_cluster_metrics_agree_with_the_cluster_views(cluster: ClusterWorld) -> None:
    """Goal: the metrics of members, partitions, epoch and workers agree with the HTTP API's cluster views. Exactly one
    verdict has the value 1."""
    found = series(cluster, peer=1)
    members = {state: number(found, "atoll_gossip_members", state=state) for state in STATES}
    assert members == dict.fromkeys(STATES, 0.0) | {"alive": 3.0}
    partitions = {state: number(found, "atoll_ring_partitions", state=state) for state in PARTITIONS}
    overview = cluster.json_of("/v1/cluster", peer=1)
    assert sum(partitions.values()) == overview["partitions"]["total"]
    verdicts = [number(found, "atoll_cluster_verdict", verdict=verdict) for verdict in VERDICTS]
    assert sorted(verdicts) == [0.0, 0.0, 1.0]
    assert number(found, "atoll_ring_epoch_number") == overview["epoch"]["number"]
    workers = {one["worker"] for one in cluster.json_of("/v1/cluster/workers", peer=1)["workers"]}
    told = {dict(labels)["worker"] for name, labels in found if name == "atoll_worker_queue_items"}
    assert told == workers
    for name in ("process_cpu_seconds_total", "process_resident_memory_bytes", "process_open_fds"):
        assert number(found, name) > 0
    assert number(found, "atoll_disk_total_bytes") >= number(found, "atoll_disk_capacity_bytes") > 0


ODD_METHODS = ("GET", "PUT", "POST", "DELETE", "HEAD", "OPTIONS", "PATCH", "BREW")


def flood(cluster: ClusterWorld, bucket: str, word: str) -> None:
    """Send requests of every kind with `word` in their paths, queries, keys and headers."""
    for method in ODD_METHODS:
        for path in (
            f"/{word}", f"/v1/{word}", f"/v1/buckets/{word}-bucket", f"/v1/buckets/{bucket}/{word}",
            f"/v1/buckets/{bucket}/objects/{quote(word * 3)}", f"/v1/buckets/{bucket}/objects?prefix={word}",
            f"/v1/cluster/nodes/{word}", f"/v1/cluster/nodes/{word}/drain?plan=true", f"/v1/cluster/workers/{word}/start",
            f"/v1/cluster?{word}=1", f"/v1/cluster/nodes/self/{word}", f"/health?{word}=1", f"/metrics/{word}",
        ):  # fmt: skip
            cluster.call(method, path, headers={"X-Atoll-Meta-" + word: word, "x-request-id": word})
    place = cluster.place(0)
    for nonsense in (f"{word}\r\n\r\n", f"GET /{word} HTTP/9.9\r\n\r\n", f"GET / HTTP/1.1\r\n{word}\r\n\r\n"):
        with socket.create_connection(("127.0.0.1", place.api_port), timeout=10) as raw:
            raw.sendall(nonsense.encode())
            assert raw.recv(4096).startswith(b"HTTP/1.")


def test_arbitrary_paths_methods_and_keys_add_no_series(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: unusual paths, methods and keys add no series. A second flood with another word adds none to those after the
    first, every label has a value of a closed set, and no text of a client appears."""
    flood(cluster, bucket, "quokka")
    cluster.call("GET", "/metrics", headers={"Accept": "quokka/1.0"})
    once = series(cluster)
    flood(cluster, bucket, "wombat")
    twice = series(cluster)
    passing = "atoll_cluster_conditions"  # what holds at the moment
    assert {one for one in twice if one[0] != passing} == {one for one in once if one[0] != passing}
    text = cluster.call("GET", "/metrics").body.decode()
    assert "quokka" not in text and "wombat" not in text and bucket not in text
    for name, labels in twice:
        told = dict(labels)
        assert told.get("operation", "other") in {*OPERATIONS, *KINDS, "commit", "fsync", "write"}
        assert STATUS.fullmatch(told.get("code", "200")) or name == passing
        assert told.get("flag", FLAGS[0]) in FLAGS
        if name != "atoll_peer_info":
            assert not any(MEMBER.search(value) for value in told.values()), (name, told)
    assert len(twice) < 1500


def test_no_value_is_negative_or_unexpectedly_nan(cluster: ClusterWorld) -> None:
    """Goal: no value is negative, and only the age of a comparison that has not happened yet is NaN."""
    for (name, _), value in series(cluster, peer=2).items():
        assert value >= 0 or (math.isnan(value) and name == "atoll_repair_compared_age_seconds"), name


@pytest.mark.parametrize("peer", [1, 2])
def test_peer_info_has_the_peers_id_name_and_zone(cluster: ClusterWorld, peer: int) -> None:
    """Goal: `atoll_peer_info` names the peer's id, name and zone in one sample, so that other series need no such labels."""
    about = [dict(labels) for name, labels in series(cluster, peer) if name == "atoll_peer_info"]
    nodes = cluster.json_of("/v1/cluster/nodes", peer=peer)["nodes"]
    me = next(node for node in nodes if node["self"])
    assert [(one["peer"], one["name"], one["zone"]) for one in about] == [(me["id"], me["name"], me["zone"])]
