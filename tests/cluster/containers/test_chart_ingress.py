"""Traefik routes the chart's Ingress to pods with and without TLS. It reads the objects from a simulated API server."""

import http.client
import json
import re
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.deploy.kubernetes import NAMESPACE, helm
from tests.support.network.certificates import new_authority, put_pair
from tests.support.ports import free_port
from tests.support.s3.programs import found
from tests.support.waiting import wait_until

pytestmark = pytest.mark.outside

SERVICE = f"atoll.{NAMESPACE}.svc.cluster.local"
TRANSPORT = "traefik.ingress.kubernetes.io/service.serverstransport"
KINDS = {
    "services": "Service",
    "ingresses": "Ingress",
    "endpointslices": "EndpointSlice",
    "ingressclasses": "IngressClass",
    "secrets": "Secret",
    "nodes": "Node",
}


@contextmanager
def serving(objects: list[dict[str, Any]], tls: ssl.SSLContext | None = None) -> Iterator[int]:
    """Yield the port of a server that lists these objects as Kubernetes does, and answers 200 at other paths."""
    ended = threading.Event()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(400 if "sendInitialEvents" in self.path else 200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            kind = KINDS.get(self.path.partition("?")[0].rpartition("/")[2])
            if "watch=true" not in self.path:
                items = [one for one in objects if one["kind"] == kind]
                self.wfile.write(json.dumps({"metadata": {"resourceVersion": "1"}, "items": items}).encode())
            elif "sendInitialEvents" not in self.path:
                ended.wait()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_port
        finally:
            ended.set()
            server.shutdown()


def status_through(port: int, host: str) -> int:
    """0 while Traefik does not listen or has no route."""
    with (
        suppress(ConnectionError),
        closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as link,
    ):
        link.request("GET", "/health", headers={"Host": host})
        status = link.getresponse().status
        return 0 if status == 404 else status
    return 0


@pytest.mark.parametrize("tls", [{}, {"auto": True}, {"secretName": "certificate"}])
def test_traefik_reaches_the_pods_if_one_follows_the_notes(tmp_path: Path, tls: dict[str, Any]) -> None:
    traefik = found("traefik") or pytest.skip("traefik is missing; make clients installs it")
    values = {
        "image": {"repository": "atoll", "tag": "1"},
        "existingSecret": "keys",
        "tls": tls,
        "insecure": not tls,
        "ingress": {"enabled": True, "s3Host": "s3.example.org", "apiHost": "files.example.org"},
    }
    notes = helm(tmp_path, values, "install", "atoll", "--dry-run=client").stdout.partition("NOTES:")[2]
    assert re.findall(rf"{TRANSPORT}: (\S+)", notes) == ([f"{NAMESPACE}-atoll@kubernetescrd"] if tls else [])
    assert (f"serverName {SERVICE}," in notes) == ("auto" in tls)

    # The transport comes from a file, because the simulated API server has no custom resources.
    authority, context = new_authority(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    put_pair(tmp_path, authority.issue(SERVICE))
    context.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    transports = {"atoll": {"serverName": SERVICE, "rootCAs": [authority.pem.decode()]}}
    (tmp_path / "transport.yaml").write_text(yaml.safe_dump({"http": {"serversTransports": transports}}))
    values["service"] = {"annotations": {TRANSPORT: "atoll@file"}}
    objects = [one for one in yaml.safe_load_all(helm(tmp_path, values, "template", "atoll").stdout) if one]
    (ingress,) = (one for one in objects if one["kind"] == "Ingress")
    for_nginx = {"nginx.ingress.kubernetes.io/backend-protocol": "HTTPS"}
    assert ingress["metadata"]["annotations"] == (for_nginx if tls else {})

    with ExitStack() as running:
        pod, port = running.enter_context(serving([], context if tls else None)), free_port()
        endpoints = {
            "kind": "EndpointSlice",
            "metadata": {"name": "atoll", "labels": {"kubernetes.io/service-name": "atoll"}},
            "ports": [{"name": name, "port": pod} for name in ("s3", "api")],
            "endpoints": [{"addresses": ["127.0.0.1"], "conditions": {"ready": True, "serving": True}}],
        }
        objects.append(endpoints)
        for one in objects:
            one["metadata"]["namespace"] = NAMESPACE
        command = [
            traefik,
            "--global.checkNewVersion=false",
            "--global.sendAnonymousUsage=false",
            f"--entryPoints.web.address=127.0.0.1:{port}",
            f"--providers.file.filename={tmp_path}/transport.yaml",
            f"--providers.kubernetesingress.endpoint=http://127.0.0.1:{running.enter_context(serving(objects))}",
        ]
        process = running.enter_context(subprocess.Popen(command, env={"HOME": str(tmp_path)}, cwd=tmp_path))
        running.callback(process.kill)
        for host in ("s3.example.org", "files.example.org"):
            wait_until(lambda host=host: status_through(port, host), "Traefik has the route")
            assert status_through(port, host) == 200
