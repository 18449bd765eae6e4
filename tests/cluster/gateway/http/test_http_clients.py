"""Clients and proxies that do not retry keep their connections, and are understood."""

import http.client
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.cluster.world import PATIENCE_S
from tests.support.deploy.proxy_world import DOMAIN, S3, Backends, proxy_for
from tests.support.ports import free_port
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

JAVA = """
import java.net.URI;
import java.net.http.*;

class Puts {
    public static void main(String[] urls) throws Exception {
        var client = HttpClient.newHttpClient();
        for (int i = 0; i < 50; i++) {
            var text = "x".repeat(i * i * 100);
            var put = HttpRequest.newBuilder(URI.create(urls[0])).PUT(HttpRequest.BodyPublishers.ofString(text));
            for (var request : java.util.List.of(put, HttpRequest.newBuilder(URI.create(urls[1])))) {
                var answer = client.send(request.build(), HttpResponse.BodyHandlers.ofString());
                if (!answer.body().equals(request == put ? "" : text)) throw new Exception(answer.body());
                System.out.println(answer.statusCode() + answer.headers().firstValue("Connection").orElse(""));
            }
        }
    }
}
"""
NODE = """
const https = require("https");
const agent = new https.Agent({ keepAlive: true, maxSockets: 1, ca: require("fs").readFileSync(process.argv[2]) });
const put = () => new Promise((done) => {
  const options = { agent, method: "PUT", headers: { "Content-Length": 2000, Expect: "100-continue" } };
  const request = https.request(process.argv[1], options, (answer) =>
    answer.resume().on("end", () => done(`${answer.statusCode}:${request.socket === first}`)));
  request.on("socket", (socket) => first ??= socket).on("error", (error) => done(error.code));
  request.on("continue", () => setTimeout(() => request.end(Buffer.alloc(2000)), 2));
});
let first;
(async () => { for (let i = 0; i < 200; i++) console.log(await put()); agent.destroy(); })();
"""
HAPROXY = """
defaults
    mode http
    timeout connect 60s
    timeout client 60s
    timeout server 60s
listen stats
    bind 127.0.0.1:{port}
    stats uri /
"""


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Backends]:
    with Backends(tmp_path_factory.mktemp("clients"), 1, replicas=1) as world:
        boto(world).create_bucket(Bucket="box")
        yield world


def program(name: str) -> str:
    return shutil.which(name) or shutil.which(name, path="/usr/sbin") or pytest.skip(f"{name} is missing")


def ask(port: int, head: str) -> tuple[int, bytes]:
    with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as link:
        link.sendall(f"{head}\r\n\r\n".encode())
        with http.client.HTTPResponse(link) as answer:
            answer.begin()
            return answer.status, answer.read()


@pytest.mark.outside
def test_node_keeps_its_connection_to_nginx_after_refused_puts(world: Backends) -> None:
    with proxy_for(world, "nginx", edits={r" *server 10\.0\.0\.[23].*\n": ""}) as proxy:
        command = [program("node"), "-e", NODE, f"{proxy.url(S3)}/box/key", str(proxy.ca_file)]
        assert set(subprocess.check_output(command, text=True, timeout=300).split()) == {"403:true"}


@pytest.mark.outside
def test_java_keeps_its_connection_although_it_offers_http_2(world: Backends, tmp_path: Path) -> None:
    s3, source = boto(world, signature_version="s3v4"), tmp_path / "Puts.java"
    source.write_text(JAVA)
    urls = [
        s3.generate_presigned_url(f"{verb}_object", {"Bucket": "box", "Key": "java"})
        for verb in ("put", "get")
    ]
    assert (
        subprocess.check_output([program("java"), source, *urls], text=True, timeout=300).split()
        == ["200"] * 100
    )


def test_haproxy_finds_a_peer_healthy(world: Backends, tmp_path: Path) -> None:
    place, port, file = world.place(0), free_port(), tmp_path / "haproxy.cfg"
    checks = [(place.port, path) for path in ("", "/minio/health/live", "/minio/health/ready")]
    checks += [(place.api_port, path) for path in ("", "/health", "/ready?reads=true", "/health/cluster")]
    backends = (
        f"backend b{at}\n option httpchk {path}\n server peer 127.0.0.1:{to} check inter 200ms\n"
        for at, (to, path) in enumerate(checks)
    )
    file.write_text(HAPROXY.format(port=port) + "".join(backends))

    def all_pass() -> bool:
        with suppress(ConnectionError):
            table = ask(port, "GET /;csv HTTP/1.0")[1]
            assert b"L7STS" not in table
            return table.count(b"L7OK") == len(checks)
        return False

    with subprocess.Popen([program("haproxy"), "-db", "-n", "100", "-f", file]) as process:
        try:
            wait_until(all_pass, "all checks pass")
        finally:
            process.kill()


def test_options_fails_where_get_does_and_leaves_preflights_alone(world: Backends) -> None:
    place = world.place(0)
    assert ask(place.port, "OPTIONS /minio/health/cluster?maintenance=true HTTP/1.0")[0] == 412
    assert ask(place.api_port, "OPTIONS /health/cluster?maintenance=self HTTP/1.0")[0] == 412
    for rest in ("/box HTTP/1.0", "/ HTTP/1.0\r\nOrigin: null", f"/ HTTP/1.0\r\nHost: box.{DOMAIN}"):
        assert ask(place.port, f"OPTIONS {rest}")[0] == 400


@pytest.mark.parametrize("style", ["path", "virtual"])
@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_a_target_in_absolute_form_is_served(
    world: Backends, style: str, version: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """boto3 sends this form if the peer is its proxy."""
    monkeypatch.setenv("no_proxy", "")
    place, where = world.place(0), {"Bucket": "box", "Key": "a b//ü%2F?@"}
    s3 = boto(
        world, url=f"http://{DOMAIN}:{place.port}", proxies={"http": place.s3_url}, signature_version=version,
        s3={"addressing_style": style}, retries={"total_max_attempts": 1},
    )  # fmt: skip
    s3.put_object(**where, Body=b"bytes")
    assert s3.list_objects(Bucket="box", Prefix="a b")["Contents"][0]["Key"] == where["Key"]
    url = s3.generate_presigned_url("get_object", where)
    assert ask(place.port, f"GET {url} HTTP/1.1\r\nHost: ignored") == (200, b"bytes")
    assert ask(place.api_port, f"GET {world.api_url()}/health HTTP/1.1\r\nHost: ignored")[0] == 200


@pytest.mark.parametrize("line", ["GET http://xn--/box", "GET ftp://xn--a/box", "CONNECT xn--:80"])
def test_a_target_with_an_invalid_host_is_answered(world: Backends, line: str) -> None:
    assert 400 <= ask(world.place(0).port, f"{line} HTTP/1.1\r\nHost: ignored")[0] < 500


@pytest.mark.parametrize(
    ("headers", "cause"),
    [
        ("Content-Length: 1\r\nContent-Length: 2", b"length of its body"),
        ("Content-Length: 1, 2", b"length of its body"),
        ("Content-Length: 1\r\nTransfer-Encoding: chunked", b"length of its body"),
        ("Transfer-Encoding: chunked\r\nContent-Length: 1", b"length of its body"),
        ("Host: second", b"a header"),
    ],
)
def test_a_malformed_head_is_told_its_fault(world: Backends, headers: str, cause: bytes) -> None:
    for port in (world.place(0).port, world.place(0).api_port):
        status, body = ask(port, f"PUT /box/key HTTP/1.1\r\nHost: x\r\n{headers}")
        assert status == 400 and cause in body and b"speaks only" not in body


@pytest.mark.parametrize("head", ["PRI * HTTP/2.0\r\n\r\nSM", "GET / HTTP/3.1", "SSH-2.0"])
def test_another_protocol_is_told_which_one_the_port_speaks(world: Backends, head: str) -> None:
    assert b"speaks only HTTP/1.1" in ask(world.place(0).port, head)[1]
