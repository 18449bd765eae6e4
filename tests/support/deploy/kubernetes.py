"""Kubernetes' own API server, controllers and scheduler, with a stand-in for the kubelets that runs pods in podman.

The stand-in knows what the chart uses: variables, volumes, users, probes and the hook before a stop. The network of podman
stands in for the headless service. Nothing stands in for other services, Ingress or Prometheus.
"""

import base64
import json
import os
import re
import ssl
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import yaml
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests import ROOT
from tests.support.deploy.containers import Engine, program
from tests.support.waiting import wait_until

CHART = ROOT / "deploy" / "helm" / "atoll"
SERVER, TOKEN, NAMESPACE, NETWORK = "https://127.0.0.1:6443", "of-the-tests", "store", "pods"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
CONTROLLERS = "statefulset,disruption,serviceaccount,persistentvolume-binder,pvc-protection,garbagecollector,endpointslice"
Json = dict[str, Any]


def helm(home: Path, values: Json, *words: str | Path) -> subprocess.CompletedProcess[str]:
    (home / "values.yaml").write_text(yaml.safe_dump(values))
    given = [] if words[0] == "uninstall" else [CHART, f"--values={home / 'values.yaml'}"]
    return subprocess.run(
        [program("helm"), *words, *given, f"--namespace={NAMESPACE}"],
        env={"HOME": str(home), "KUBECONFIG": str(home / "kubeconfig")}, capture_output=True, text=True, timeout=300,
    )  # fmt: skip


def fetch(request: urllib.request.Request | str, deadline_s: float = 60) -> tuple[int, bytes]:
    """Status and body; status 0 without an answer. As a kubelet does, it believes any certificate."""
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
    handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=unverified)
    try:
        with urllib.request.build_opener(*handlers).open(request, timeout=deadline_s) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as answer:
        with answer:
            return answer.code, answer.read()
    except OSError:
        return 0, b""


def attempt(method: str, path: str, body: Json | None = None) -> tuple[int, bytes]:
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
    data = None if body is None else json.dumps(body).encode()
    return fetch(urllib.request.Request(SERVER + path, data, headers, method=method))


def call(method: str, path: str, body: Json | None = None) -> Json:
    status, answer = attempt(method, path, body)
    assert 200 <= status < 300, (method, path, status, answer)
    found: Json = json.loads(answer)
    return found


@contextmanager
def control_plane(home: Path) -> Iterator[None]:
    """Run it on fixed ports, so only inside an engine. Its namespace admits only pods of the standard `restricted`."""
    pem = (
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )
    (home / "accounts.key").write_bytes(ec.generate_private_key(ec.SECP256R1()).private_bytes(*pem))
    (home / "tokens").write_text(f"{TOKEN},tests,tests,system:masters\n")
    access = {
        "apiVersion": "v1", "kind": "Config", "current-context": "it",
        "clusters": [{"name": "it", "cluster": {"server": SERVER, "insecure-skip-tls-verify": True}}],
        "users": [{"name": "it", "user": {"token": TOKEN}}],
        "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
    }  # fmt: skip
    (home / "kubeconfig").write_text(json.dumps(access))
    with ExitStack() as stack:

        def start(name: str, *words: str) -> None:
            log = stack.enter_context((home / f"{name}.log").open("w"))
            command = [program(name), *words]
            stack.callback(
                stack.enter_context(subprocess.Popen(command, cwd=home, env={}, stdout=log, stderr=log)).kill
            )

        start(
            "etcd",
            "--listen-client-urls=http://127.0.0.1:2379",
            "--advertise-client-urls=http://127.0.0.1:2379",
        )
        start(
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--cert-dir=.", "--token-auth-file=tokens",
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
            "--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key",
            f"--service-account-issuer={SERVER}", "--service-cluster-ip-range=10.96.0.0/24",
            "--disable-admission-plugins=TaintNodesByCondition",
        )  # fmt: skip
        wait_until(lambda: attempt("GET", "/readyz")[0] == 200, f"the API server is ready; see {home}", 300)
        common = "--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"
        start("kube-controller-manager", *common, f"--controllers={CONTROLLERS}")
        start("kube-scheduler", *common)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        yield


class Nodes:
    """The kubelets. They act only within `until`."""

    def __init__(self, engine: Engine, home: Path) -> None:
        self.engine, self.home = engine, home
        self.pods: dict[str, Json] = {}
        """As the API server had them last."""
        self.addresses: dict[str, str] = {}
        """Of the pods that run."""
        self.ready: set[str] = set()
        self.held: set[str] = set()
        """Pods that are not started."""
        self.stops: list[tuple[str, set[str]]] = []
        """Each pod that was stopped, with the others that were ready then."""
        self.logs = ""
        """Of the pods that were stopped."""
        self._hooks: dict[str, subprocess.Popen[bytes]] = {}
        engine.podman("network", "create", NETWORK)

    def add(self, name: str) -> None:
        room = {"cpu": "4", "memory": "16Gi", "pods": "100"}
        node = {"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}}
        call("POST", "/api/v1/nodes", node | {"status": {"capacity": room, "allocatable": room}})

    def until(self, holds: Callable[[], object], what: str) -> None:
        def step() -> object:
            self._provide()
            self.pods = {pod["metadata"]["name"]: pod for pod in call("GET", f"{CORE}/pods")["items"]}
            for name, pod in self.pods.items():
                if "deletionTimestamp" in pod["metadata"]:
                    self._end(name, pod)
                elif name in self.addresses:
                    self._probe(name, pod)
                elif "nodeName" in pod["spec"] and name not in self.held:
                    self._start(name, pod)
            return holds()

        try:
            wait_until(step, what, 600)
        except AssertionError as problem:
            logs = [f"--- {name}\n{self.engine.log(name)[-4000:]}" for name in self.addresses]
            raise AssertionError("\n".join([str(problem), *logs])) from problem

    def crash(self, name: str) -> None:
        """Kill the pod's container, and hold it."""
        self.held.add(name)
        self._remove(name)
        self._report(name, False)

    def answers(self, name: str, probe: str) -> bool:
        (container,) = self.pods[name]["spec"]["containers"]
        get, deadline_s = container[probe]["httpGet"], container[probe]["timeoutSeconds"]
        (port,) = (one["containerPort"] for one in container["ports"] if one["name"] == get["port"])
        return (
            fetch(f"{get['scheme'].lower()}://{self.addresses[name]}:{port}{get['path']}", deadline_s)[0]
            == 200
        )

    def _provide(self) -> None:
        """Make a volume for each new claim."""
        for claim in call("GET", f"{CORE}/persistentvolumeclaims")["items"]:
            name, spec = claim["metadata"]["name"], claim["spec"]
            if not (path := self.home / "claims" / name).exists():
                (path / "lost+found").mkdir(mode=0o700, parents=True)
                volume = {
                    "accessModes": spec["accessModes"], "capacity": spec["resources"]["requests"],
                    "hostPath": {"path": str(path)}, "claimRef": {"namespace": NAMESPACE, "name": name},
                }  # fmt: skip
                call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": volume})

    def _start(self, name: str, pod: Json) -> None:
        spec = pod["spec"]
        (container,), who = spec["containers"], spec["securityContext"]
        assert not spec["enableServiceLinks"], "the stand-in does not set these variables"
        service = call("GET", f"{CORE}/services/{spec['subdomain']}")["spec"]
        assert service["clusterIP"] == "None" and service["publishNotReadyAddresses"]
        assert service["selector"].items() <= pod["metadata"]["labels"].items()
        paths = {one["name"]: self._volume(pod, one, who["fsGroup"]) for one in spec["volumes"]}
        mounts = [
            f"--volume={paths[one['name']]}:{one['mountPath']}:{'ro' if one.get('readOnly') else 'rw'}"
            for one in container["volumeMounts"]
        ]
        self.engine.run(
            name, _variables(name, container), f"--hostname={spec['hostname']}", f"--network={NETWORK}",
            f"--network-alias={spec['hostname']}.{spec['subdomain']}.{NAMESPACE}.svc.cluster.local",
            f"--user={who['runAsUser']}:{who['runAsGroup']}", f"--group-add={who['fsGroup']}", "--no-healthcheck",
            "--read-only", "--read-only-tmpfs=false", "--cap-drop=ALL", "--security-opt=no-new-privileges",
            *mounts, container["image"], *container["args"],
        )  # fmt: skip
        self.addresses[name] = self.engine.address(name)

    def _volume(self, pod: Json, volume: Json, group: int) -> Path:
        """The volume's directory. As with fsGroup, it belongs to root, and the group may use it."""
        path = self.home / "pods" / pod["metadata"]["uid"] / volume["name"]
        files, mode = {}, 0
        if claim := volume.get("persistentVolumeClaim"):
            path = self.home / "claims" / claim["claimName"]
        elif source := volume.get("secret"):
            files, mode = _secret(source["secretName"]), source["defaultMode"]
        elif source := volume.get("configMap"):
            files, mode = _config(source["name"]), source["defaultMode"]
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        for name, text in files.items():
            (path / name).write_text(text)
            (path / name).chmod(mode)
        return path

    def _probe(self, name: str, pod: Json) -> None:
        ready = self.answers(name, "readinessProbe")
        if not ready:
            assert self.engine.inspect(name)["State"]["Running"], f"{name} has ended"
        if ready != (name in self.ready) or pod["status"]["phase"] != "Running":
            self._report(name, ready)

    def _report(self, name: str, ready: bool) -> None:
        (self.ready.add if ready else self.ready.discard)(name)
        now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"
        conditions = [{"type": "Ready", "status": str(ready), "lastTransitionTime": now}]
        call(
            "PATCH", f"{CORE}/pods/{name}/status", {"status": {"phase": "Running", "conditions": conditions}}
        )

    def _end(self, name: str, pod: Json) -> None:
        if name in self.addresses:
            self.ready.discard(name)
            if hook := pod["spec"]["containers"][0].get("lifecycle"):
                if name not in self._hooks:
                    command = [
                        *self.engine.inside,
                        "podman",
                        "exec",
                        name,
                        *hook["preStop"]["exec"]["command"],
                    ]
                    self._hooks[name] = subprocess.Popen(command, env=self.engine.environment)
                if self._hooks[name].poll() is None:
                    return
                assert self._hooks.pop(name).returncode == 0
            self.stops.append((name, set(self.ready)))
            assert self.engine.stop(name) == 0
            self._remove(name)
        only = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
        attempt("DELETE", f"{CORE}/pods/{name}", only)

    def _remove(self, name: str) -> None:
        self.logs += self.engine.log(name)
        self.engine.podman("rm", "--force", "--time=0", name)
        del self.addresses[name]


def _secret(name: str) -> dict[str, str]:
    entries = call("GET", f"{CORE}/secrets/{name}")["data"]
    return {key: base64.b64decode(value).decode() for key, value in entries.items()}


def _config(name: str) -> dict[str, str]:
    return dict(call("GET", f"{CORE}/configmaps/{name}")["data"])


def _variables(pod: str, container: Json) -> dict[str, str]:
    found: dict[str, str] = {}
    for one in container["env"]:
        match one.get("valueFrom"):
            case None:
                value = re.sub(r"\$\((\w+)\)", lambda used: found[used[1]], one["value"])
            case {"fieldRef": {"fieldPath": "metadata.name"}}:
                value = pod
            case {"secretKeyRef": {"name": name, "key": key}}:
                value = _secret(name)[key]
            case {"configMapKeyRef": {"name": name, "key": key}}:
                value = _config(name)[key]
            case other:
                raise AssertionError(f"the stand-in does not know {other}")
        found[one["name"]] = value
    return found
