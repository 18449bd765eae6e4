"""The manual's script gets and renews a certificate with lego, from a Pebble and a DNS server on this machine.

It tries the lego that is on the PATH, of version 4 or 5.
"""

import json
import os
import re
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import MachineWorld
from tests.support.network.certificates import new_authority, put_pair
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = pytest.mark.outside
NAME = "files.home.test"
MANUAL = Path(__file__).parents[4] / "docs" / "security.md"


def program(path: Path, text: str) -> Path:
    path.write_text(f"#!/bin/sh -e\n{text}\n")
    path.chmod(0o700)
    return path


def listens(port: int) -> bool:
    with socket.socket() as sock:
        return sock.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture
def pebble(tmp_path: Path) -> Iterator[ssl.SSLContext]:
    """Yields a context that trusts Pebble. Writes a `lego` that uses only these servers, and renews if DAYS says so."""
    assert shutil.which("lego") and shutil.which("pebble"), "run `make test-deps`"
    acme, roots, dns, records = ports = [free_port() for _ in range(4)]
    authority = new_authority()
    (ca := tmp_path / "ca.pem").write_bytes(authority.pem)
    chain, key = put_pair(tmp_path, authority.issue("127.0.0.1"))
    config = {
        "listenAddress": f"127.0.0.1:{acme}",
        "managementListenAddress": f"127.0.0.1:{roots}",
        "certificate": str(chain),
        "privateKey": str(key),
    }
    (tmp_path / "pebble.json").write_text(json.dumps({"pebble": config}))
    provider = program(
        tmp_path / "provider",
        f"""printf '{{"host":"%s","value":"%s"}}' "$2" "$3" | curl -fsS -d @- http://127.0.0.1:{records}/set-txt""",
    )
    servers = f"--server https://127.0.0.1:{acme}/dir --dns.resolvers 127.0.0.1:{dns}"
    is_5 = re.search(r"version v?5\.", subprocess.check_output(["lego", "--version"], text=True))
    words = (
        f'"$@" {servers} --dns.propagation.wait 1s ${{DAYS:+--renew-days $DAYS --no-random-sleep}}'
        if is_5
        else f'{servers} --dns.disable-cp "$@" ${{DAYS:+--days $DAYS --no-random-sleep}}'
    )
    program(
        tmp_path / "lego",
        f"export LEGO_CA_CERTIFICATES={ca} EXEC_PATH={provider} EXEC_POLLING_INTERVAL=1\n"
        f'[ "$1" != --help ] || exec {shutil.which("lego")} --help\n'
        f"exec {shutil.which('lego')} {words}",
    )
    environment = {"PATH": os.environ["PATH"], "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    with ExitStack() as stack:
        for command in (
            f"pebble-challtestsrv -dns01 127.0.0.1:{dns} -management 127.0.0.1:{records} -http01= -https01= -tlsalpn01=",
            f"pebble -config pebble.json -dnsserver 127.0.0.1:{dns}",
        ):
            server = stack.enter_context(subprocess.Popen(command.split(), cwd=tmp_path, env=environment))
            stack.callback(server.kill)
        wait_until(lambda: all(map(listens, ports)), "Pebble and its DNS listen")
        with closing(
            HTTPSConnection("127.0.0.1", roots, context=ssl.create_default_context(cafile=ca))
        ) as asked:
            asked.request("GET", "/roots/0")
            root = asked.getresponse().read().decode()
        yield ssl.create_default_context(cadata=root)


def test_a_renewal_reaches_the_running_server(tmp_path: Path, pebble: ssl.SSLContext) -> None:
    (etc := tmp_path / "etc").mkdir()
    text = MANUAL.read_text().partition("#!/bin/sh -e\n")[2].partition("```")[0]
    for theirs, ours in {
        " lego ": f" {tmp_path}/lego ",
        "--dns desec": "--dns exec",
        "example.org": "home.test",
        "/var/lib/lego": f"{tmp_path}/state",
        "/etc/atoll": str(etc),
        "-o atoll": f"-o {os.getuid()}",
    }.items():
        assert theirs in text
        text = text.replace(theirs, ours)
    script = program(tmp_path / "daily", text)

    def daily(days: str = "") -> None:
        subprocess.run([script], env={"PATH": os.environ["PATH"], "DAYS": days}, check=True, timeout=120)

    daily()
    chain, key = etc / "fullchain.pem", etc / "key.pem"
    shutil.copy(tmp_path / f"state/certificates/{NAME}.crt", chain)
    shutil.copy(tmp_path / f"state/certificates/{NAME}.key", key)
    with MachineWorld(tmp_path, start=False) as world:
        machine = world.machines[0].start("--tls-cert", str(chain), "--tls-key", str(key))
        wait_until(lambda: "ready: serving" in machine.log)

        def shown() -> bytes | None:
            plain = socket.create_connection(("127.0.0.1", machine.port + 1), 30)
            with pebble.wrap_socket(plain, server_hostname=NAME) as secure:
                return secure.getpeercert(binary_form=True)

        first, issued = shown(), chain.read_bytes()
        daily()
        assert chain.read_bytes() == issued
        daily(days="9999")
        wait_until(lambda: shown() != first, "the server shows the renewed certificate")
        assert key.stat().st_mode & 0o777 == 0o600
