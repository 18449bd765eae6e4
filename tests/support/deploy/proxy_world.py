"""Reverse proxies on loopback with the files of deploy/, in which only addresses, ports and paths are replaced."""

import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from tests import ROOT
from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.cluster.world import FEW, Answer, ClusterWorld
from tests.support.network.certificates import new_authority, put_pair
from tests.support.ports import free_port
from tests.support.s3 import programs
from tests.support.waiting import wait_until
from tools.dev.cluster import LAUNCHER
from tools.dev.layout import Layout, Place

DEPLOY = ROOT / "deploy"
S3, FILES, DOMAIN = "127.0.0.1", "localhost", "s3.localhost"
"""What stands for s3.example.org, for files.example.org, and for the domain of buckets."""
CLIENT = "127.0.9.9"
"""The address from which `Proxy.call` connects. The proxy connects from 127.0.0.1."""
NGINX = """
daemon off;
master_process off;
pid {home}/nginx.pid;
events {{}}
http {{
    gzip on;  # as in Debian's nginx.conf
    access_log {home}/access.log;
    {paths}
    include {home}/atoll.conf;
}}
"""
APACHE = """
ServerName localhost
Listen 127.0.0.1:{port}
PidFile {home}/apache.pid
DefaultRuntimeDir {home}
ErrorLog /dev/stderr
{modules}
# as in Debian's configuration
User www-data
Group www-data
AddOutputFilterByType DEFLATE text/html text/plain text/xml application/xml
CustomLog {home}/access.log "%r"
Include {home}/atoll.conf
"""
PROXIES = (
    "nginx",
    "caddy",
    *(pytest.param(name, marks=pytest.mark.outside) for name in ("apache2", "traefik", "haproxy")),
)


class Backends(ClusterWorld):
    """Peer i is at 127.0.0.(i+1), and all have the same ports, as on separate machines. They trust the proxy."""

    def command(self, index: int) -> list[str]:
        words = super().command(index)
        if "--host" in words:
            words[words.index("--host") + 1] = f"127.0.0.{index + 1}"
            words[words.index("--port") + 1] = str(self.place(0).port)
            words += ["--trusted-proxies", "127.0.0.1", "--domain", DOMAIN]
        return words

    def connection(self, index: int, timeout_s: float) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(f"127.0.0.{index + 1}", self.place(0).api_port, timeout=timeout_s)


class MachineBackends(MachineWorld):
    """Like `Backends`, with three machines under `atoll serve`."""

    credentials = ACCESS, SECRET

    def __init__(self, directory: Path, disks: int) -> None:
        super().__init__(directory, machines=3, disks=disks)
        port = self.machines[0].port
        self.layout = Layout(data=directory, peers=3, port=port, replicas=3)
        self.machines = [
            Machine(machine.place, port, disks, machine.environment, f"127.0.0.{index + 1}")
            for index, machine in enumerate(self.machines)
        ]
        self.join = ["--join", ",".join(machine.address for machine in self.machines)]
        for machine in self.machines:
            machine.options += [*FEW, *self.join, "--cluster-key-file", str(self.key_file)]
            machine.options += ["--host", machine.host, "--trusted-proxies", "127.0.0.1"]

    def place(self, index: int) -> Place:
        return self.layout.places[index]


@dataclass(frozen=True)
class Proxy:
    """A running proxy. It keeps all of its files in `home`."""

    name: str
    world: Backends | MachineBackends
    home: Path
    port: int
    edits: Mapping[str, str]

    @property
    def ca_file(self) -> Path:
        return self.home / "ca.pem"

    @property
    def log(self) -> Path:
        return self.world.layout.data / f"{self.name}.log"

    def wait_until_missed(self, *dead: int, after: int = 0) -> None:
        """Wait until requests with a body pass these dead peers. With nginx, Apache and HAProxy they do at once. The others
        must have checked both ports, which three failed checks show, in their log from the byte `after` on."""

        def missed(index: int) -> bool:
            lines = self.log.read_bytes()[after:].decode().splitlines()
            if self.name == "traefik":
                return (
                    sum("check failed" in line and f"//127.0.0.{index + 1}:" in line for line in lines) >= 3
                )
            checks = [line for line in lines if "health_checker.active" in line and "request failed" in line]
            return sum(f'"host":"127.0.0.{index + 1}:' in line for line in checks) >= 3

        wait_until(
            lambda: self.name in ("nginx", "apache2", "haproxy") or all(map(missed, dead)),
            "dead peers are found",
        )

    def url(self, host: str) -> str:
        return f"https://{host}:{self.port}"

    def boto(self, **options: Any) -> Any:
        """A boto3 client that sends no request twice, so that it hides no failure."""
        access, secret = self.world.credentials
        return boto3.client(
            "s3", "us-east-1", endpoint_url=self.url(S3), verify=str(self.ca_file), aws_access_key_id=access,
            aws_secret_access_key=secret, config=Config(retries={"total_max_attempts": 1}, **options),
        )  # fmt: skip

    def connection(self, host: str) -> http.client.HTTPSConnection:
        trust = ssl.create_default_context(cafile=self.ca_file)
        trust.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the test authority's certificates have few extensions
        return http.client.HTTPSConnection(
            host, self.port, timeout=60, source_address=(CLIENT, 0), context=trust
        )

    def call(self, host: str, method: str, path: str, body: Any = None, **headers: str) -> Answer:
        """Send a request from CLIENT. `_` in the name of a header stands for `-`."""
        with closing(self.connection(host)) as connection:
            connection.request(
                method, path, body, {name.replace("_", "-"): one for name, one in headers.items()}
            )
            answer = connection.getresponse()
            return Answer(
                answer.status, {name.lower(): one for name, one in answer.getheaders()}, answer.read()
            )


@contextmanager
def proxy_for(
    world: Backends | MachineBackends, name: str, more: str = "", edits: Mapping[str, str] = {}
) -> Iterator[Proxy]:
    """Run one of PROXIES in front of the peers. In a cluster of fewer than three, the others count as dead.
    `more`: lines for the Caddyfile. With them, the page is at files.example.org, too.
    `edits`: patterns in the shipped files, and what replaces them."""
    program = programs.found(name) or shutil.which(name, path="/usr/sbin")
    if program is None:
        pytest.skip(f"{name} is missing; make test-deps or make clients installs it")
    with tempfile.TemporaryDirectory() as folder:  # a short path, as it holds a socket
        proxy, authority = Proxy(name, world, Path(folder), free_port(), edits), new_authority()
        proxy.ca_file.write_bytes(authority.pem)
        put_pair(proxy.home, authority.issue(S3, FILES, "*.example.org", "*.sites.example.net"))
        others = {"nginx": _nginx, "apache2": _apache, "traefik": _traefik, "haproxy": _haproxy}
        arguments = others[name](proxy) if name in others else _caddy(proxy, program, more)
        log = proxy.log
        with log.open("ab") as output:
            earlier = output.tell()
            process = subprocess.Popen(
                [sys.executable, "-I", "-S", LAUNCHER, str(os.getpid()), program, *arguments],
                env={"HOME": folder}, cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output,
            )  # fmt: skip

        def answers() -> bool:
            assert process.poll() is None, log.read_text()
            try:
                return proxy.call(FILES, "GET", "/health").status == 200
            except OSError:
                return False

        try:
            wait_until(answers, f"{name} answers; see {log}")
            proxy.wait_until_missed(*range(world.layout.peers, 3), after=earlier)
            yield proxy
        finally:
            process.kill()
            process.wait()


def _placed(proxy: Proxy, file: str, more: str = "") -> str:
    """A file of deploy/ with this test's addresses, ports and paths."""
    first = proxy.world.place(0)
    here = {
        "10.0.0.": "127.0.0.", "7400": str(first.port), "7401": str(first.api_port),
        "listen 443": f"listen 127.0.0.1:{proxy.port}", "[::]:443": f"127.0.0.2:{proxy.port}", ":443": f":{proxy.port}",
        "0.0.0.0": "127.0.0.1", "*.s3.example.org": f"*.{DOMAIN}", "s3.example.org": S3, "files.example.org": FILES,
        "/etc/ssl/atoll": str(proxy.home), "/var/lib/caddy": str(proxy.home), "/etc/traefik": str(proxy.home),
    }  # fmt: skip
    text = (DEPLOY / file).read_text() + more
    for pattern, replacement in proxy.edits.items():
        text = re.sub(pattern, replacement, text)
    return re.sub("|".join(map(re.escape, here)), lambda found: here[found[0]], text)


def _nginx(proxy: Proxy) -> list[str]:
    """Write the configuration, check that it stays on loopback, and return nginx's arguments."""
    home, site = proxy.home, _placed(proxy, "nginx/atoll.conf")
    assert all(
        one.startswith("127.") for one in re.findall(r"^ *(?:listen|server) ([^{ ]+)", site, re.MULTILINE)
    )
    (home / "atoll.conf").write_text(site)
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = " ".join(f"{kind}_temp_path {home}/{kind};" for kind in kinds)
    (home / "nginx.conf").write_text(NGINX.format(home=home, paths=paths))
    return ["-e", "stderr", "-p", str(home), "-c", str(home / "nginx.conf")]


def _caddy(proxy: Proxy, program: str, more: str) -> list[str]:
    """Write the configuration and return Caddy's arguments. Check first that it stays on loopback, asks for no
    certificate, makes no authority for the machine's trust store, and has no admin port."""
    file = proxy.home / "Caddyfile"
    text, page = _placed(proxy, "caddy/Caddyfile", more), proxy.url(FILES)
    if more:  # in a block of its own, as Caddy makes policies for certificates if one has both kinds of names
        block = text.partition(page)[2].partition("\n}\n")[0]
        text += f"{proxy.url('files.example.org')}{block}\n}}\n"
    file.write_text(text)
    told = subprocess.check_output(
        [program, "adapt", "--config", file], env={"HOME": str(proxy.home)}, text=True
    )
    adapted = json.loads(told)
    (server,) = adapted["apps"]["http"]["servers"].values()
    assert server["listen"] == [f"127.0.0.1:{proxy.port}"] and server["automatic_https"] == {"disable": True}
    assert set(adapted["apps"]) == {"http", "tls"} and set(adapted["apps"]["tls"]) == {"certificates"}
    assert adapted["admin"] == {"listen": f"unix/{proxy.home}/admin.sock"}
    assert all(one.startswith("127.") for one in re.findall(r'"dial":"([^"]*)"', told))
    return ["run", "--config", str(file)]


def _write_on_loopback(proxy: Proxy, file: str) -> str:
    text = _placed(proxy, file)
    assert all(host.startswith("127.") for host in re.findall(r'(?:http://|address: ")(\S+)', text))
    (proxy.home / Path(file).name).write_text(text)
    return text


def _apache(proxy: Proxy) -> list[str]:
    """Write the configuration with the modules that the recipe names, and return the arguments for a single process."""
    named = re.findall("a2enmod (.*)", _write_on_loopback(proxy, "apache/atoll.conf"))[0]
    names = f"mpm_event authz_core env filter deflate slotmem_shm {named}".split()
    modules = "\n".join(f"LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so" for name in names)
    file = proxy.home / "apache.conf"
    file.write_text(APACHE.format(home=proxy.home, port=proxy.port, modules=modules))
    return ["-X", "-d", str(proxy.home), "-f", str(file)]


def _traefik(proxy: Proxy) -> list[str]:
    """Write the configuration, check that Traefik will not call its makers, and return its arguments."""
    _write_on_loopback(proxy, "traefik/atoll.yaml")
    text = _write_on_loopback(proxy, "traefik/traefik.yaml")
    assert "checkNewVersion: false" in text and "sendAnonymousUsage: false" in text
    return [f"--configFile={proxy.home}/traefik.yaml"]


def _haproxy(proxy: Proxy) -> list[str]:
    """Write the configuration, check that it stays on loopback, and return HAProxy's arguments."""
    home, text = proxy.home, _placed(proxy, "haproxy/haproxy.cfg")
    assert all(
        one.startswith("127.") for one in re.findall(r"^ *(?:bind|server \S+) (\S+)", text, re.MULTILINE)
    )
    (home / "cert-and-key.pem").write_bytes(
        (home / "cert.pem").read_bytes() + (home / "key.pem").read_bytes()
    )
    (home / "haproxy.cfg").write_text(text)
    return ["-db", "-n", "200", "-f", str(home / "haproxy.cfg")]
