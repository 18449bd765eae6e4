"""The chart in a real API server, whose pods podman runs (tests/support/deploy/kubernetes.py)."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.deploy.containers import IMAGE, Engine, s3
from tests.support.deploy.kubernetes import CORE, NAMESPACE, Nodes, attempt, call, control_plane, helm
from tools.container.may_stop import LINGER_S

pytestmark = pytest.mark.outside

CLUSTER_KEY, ROOT_SECRET, LOKI_SECRET = "5a" * 32, "secret-of-the-root", "secret-of-loki"
COMMON = {
    "image": dict(zip(("repository", "tag"), IMAGE.split(":"), strict=True)),
    "users": {"monitoring": {}},
    "buckets": {"loki": {"tenant": "monitoring", "shards": 4}},
}
LOKI = {"user": "monitoring", "read": ["loki"], "write": ["loki"]}


@pytest.fixture(scope="module")
def nodes(engine: Engine, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    home = tmp_path_factory.mktemp("kubernetes")
    with control_plane(home):
        made = Nodes(engine, home)
        for number in range(4):
            made.add(f"node-{number}")
        yield made


class Release:
    """An installation, and a client of it that never repeats a request."""

    def __init__(self, nodes: Nodes, name: str, values: dict[str, Any]) -> None:
        self.nodes, self.name, self.values = nodes, name, COMMON | values
        self.stored: list[str] = []
        self.clients: dict[str, Any] = {}
        nodes.stops.clear()
        self.change()

    def change(self, **values: Any) -> None:
        self.values |= values
        done = helm(self.nodes.home, self.values, "upgrade", "--install", self.name)
        assert done.returncode == 0 and not done.stderr, done.stderr

    def is_rolled_out(self) -> bool:
        found = call("GET", f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{self.name}")
        status, pods = found["status"], found["spec"]["replicas"]
        counts = status.get("updatedReplicas"), status.get("readyReplicas"), len(self.nodes.ready)
        return status.get("observedGeneration") == found["metadata"]["generation"] and set(counts) == {pods}

    def client(self, pod: str) -> Any:
        url = f"http://{self.nodes.addresses[pod]}:7400"
        if url not in self.clients:
            self.clients[url] = s3(url, "loki", LOKI_SECRET)
        return self.clients[url]

    def works(self) -> bool:
        """Put through one ready pod, and get through another."""
        pods, key = sorted(self.nodes.ready), str(len(self.stored))
        self.client(pods[int(key) % len(pods)]).put_object(Bucket="loki", Key=key, Body=key * 5000)
        self.stored.append(key)
        return self.has(key, pods[(int(key) + 1) % len(pods)])

    def has(self, key: str, pod: str) -> bool:
        assert self.client(pod).get_object(Bucket="loki", Key=key)["Body"].read().decode() == key * 5000
        return True

    def atoll(self, *words: str) -> str:
        return self.nodes.engine.podman("exec", f"{self.name}-0", "atoll", *words)

    def has_peers(self, count: int) -> bool:
        """Whether that many peers are in the ring, and the cluster is healthy."""
        healthy = self.nodes.engine.attempt("exec", f"{self.name}-0", "atoll", "health").returncode == 0
        return healthy and len(self.atoll("node", "list", "-o", "name").split()) == count

    def remove(self) -> None:
        assert helm(self.nodes.home, {}, "uninstall", self.name).returncode == 0
        self.nodes.until(lambda: not self.nodes.pods, "all pods have ended")
        assert not [secret for secret in (CLUSTER_KEY, ROOT_SECRET, LOKI_SECRET) if secret in self.nodes.logs]


def test_three_pods_found_restart_one_by_one_grow_and_shrink(nodes: Nodes) -> None:
    """Goal: a given key works as soon as a pod is ready. No request fails while the pods restart, even if one is down when
    that begins. A fourth pod joins without a restart of the others, and leaves as the manual says."""
    keys = {"clusterKey": CLUSTER_KEY, "rootAccessKey": "root-key", "rootSecretKey": ROOT_SECRET}
    release = Release(nodes, "atoll", keys | {
        "insecure": True, "disks": {"count": 2, "size": "1Gi"}, "keys": {"loki": LOKI | {"secret": LOKI_SECRET}},
        "ingress": {"enabled": True, "s3Host": "s3.example.org", "apiHost": "example.org", "secretName": "outer"},
    })  # fmt: skip
    pods = {f"atoll-{number}" for number in range(3)}
    nodes.until(lambda: nodes.ready and release.works() and release.is_rolled_out(), "three pods are ready")
    assert all(nodes.answers(pod, probe) for pod in pods for probe in ("startupProbe", "livenessProbe"))
    assert len({pod["spec"]["nodeName"] for pod in nodes.pods.values()}) == 3
    nodes.until(lambda: release.has_peers(6), "each disk has a peer")

    release.change(buckets=COMMON["buckets"] | {"later": {"shards": 4}})
    nodes.until(lambda: release.works() and release.is_rolled_out(), "all pods have restarted")
    assert nodes.stops == [(pod, pods - {pod}) for pod in sorted(pods, reverse=True)]
    assert "later" in release.atoll("ls")

    nodes.stops.clear()
    nodes.crash("atoll-0")
    nodes.until(
        lambda: not may_stop(nodes, "atoll-2") and not may_stop(nodes, "atoll-1"), "the crash is known"
    )
    nodes.until(lambda: not may_evict("atoll-1"), "the budget keeps the other pods")
    release.change(env={"ATOLL_SCRUB_RATE": "10MiB"})
    nodes.until(lambda: "deletionTimestamp" in nodes.pods["atoll-2"]["metadata"], "Kubernetes goes on")
    long_enough_s = time.monotonic() + 3 * LINGER_S
    nodes.until(
        lambda: release.works() and time.monotonic() > long_enough_s, "a pod without the hook has stopped"
    )
    assert not nodes.stops
    nodes.held.clear()
    nodes.until(lambda: release.works() and release.is_rolled_out(), "all pods have restarted")

    nodes.stops.clear()
    release.change(pods=4)
    nodes.until(
        lambda: release.works() and release.is_rolled_out() and release.has_peers(8), "a pod has joined"
    )
    assert not nodes.stops and all(release.has(key, "atoll-3") for key in release.stored)
    release.change(pods=5)
    nodes.until(
        lambda: "anti-affinity" in str(nodes.pods.get("atoll-4", {}).get("status")), "no node is left"
    )

    release.atoll("node", "remove", "atoll-3", "--confirm", "atoll-3")
    assert nodes.engine.podman("wait", "atoll-3") == "0"
    nodes.crash("atoll-3")
    release.change(pods=3)
    nodes.until(lambda: release.works() and len(nodes.pods) == 3 and release.has_peers(6), "a pod has left")
    assert not nodes.stops and all(release.has(key, "atoll-1") for key in release.stored)
    release.remove()


def may_stop(nodes: Nodes, pod: str) -> bool:
    code = f"from tools.container.may_stop import is_needed; print(is_needed({pod!r}))"
    return nodes.engine.podman("exec", pod, "python", "-c", code) == "False"


def may_evict(pod: str) -> bool:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    status, answer = attempt("POST", f"{CORE}/pods/{pod}/eviction?dryRun=All", eviction)
    assert status in (201, 429), answer
    return status == 201


def test_one_pod_with_tls_and_an_existing_secret_grows_to_three(nodes: Nodes, tmp_path: Path) -> None:
    """Goal: keys from a Secret of the user's work, also if their files end in a line break. The certificate names the
    service. What one pod stored gets three copies."""
    entries = {
        "cluster-key": CLUSTER_KEY + "\n", "root-access-key": "root-key", "root-secret-key": ROOT_SECRET + "\n",
        "loki": LOKI_SECRET + "\n",
    }  # fmt: skip
    call("POST", f"{CORE}/secrets", {"metadata": {"name": "mine"}, "stringData": entries})
    release = Release(nodes, "atoll-tls", {
        "pods": 1, "existingSecret": "mine", "tls": {"auto": True},
        "keys": {"loki": LOKI | {"secret-file": "/secrets/loki"}},
    })  # fmt: skip
    nodes.until(release.is_rolled_out, "the pod is ready")
    service, authority = f"atoll-tls.{NAMESPACE}.svc.cluster.local", tmp_path / "ca.pem"
    authority.write_text(nodes.engine.podman("exec", "atoll-tls-0", "cat", "/disks/1/ca.pem"))

    def as_loki(pod: str, *words: str) -> str:
        return nodes.engine.podman(
            "run", "--rm", "--network=pods", f"--add-host={service}:{nodes.addresses[pod]}",
            f"--volume={authority}:/ca.pem:ro", "--env=ATOLL_CA_FILE=/ca.pem", "--env=ATOLL_ACCESS_KEY=loki",
            f"--env=ATOLL_SECRET_KEY={LOKI_SECRET}", f"--env=ATOLL_ENDPOINT=https://{service}:7401", IMAGE, *words,
        )  # fmt: skip

    as_loki("atoll-tls-0", "put", "/ca.pem", "loki/kept")
    release.change(pods=3)
    nodes.until(lambda: release.is_rolled_out() and release.has_peers(3), "two pods have joined")
    nodes.until(lambda: json.loads(release.atoll("status", "-o", "json"))["replicas"] == 3, "three copies")
    assert as_loki("atoll-tls-2", "cat", "loki/kept") == authority.read_text()
    release.remove()
