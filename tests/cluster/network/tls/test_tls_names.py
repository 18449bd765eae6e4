"""Machines that advertise IP addresses, and share a certificate for a name."""

import signal
import socket
from pathlib import Path
from typing import Any

import pytest

from atoll.base.addresses import named_url
from atoll.client import Client
from atoll.errors import Unavailable
from tests.support.cli.runner import Atoll
from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.world import FEW
from tests.support.network.certificates import new_authority, put_pair
from tests.support.waiting import wait_until
from tools.clikit.profiles import write_profile


@pytest.mark.parametrize(
    ("names", "host", "wanted"),
    [
        (["localhost", "*.a.test", "10.0.0.2", "B.test", "c.test"], "10.0.0.1", "b.test"),
        (["b.test", "::1"], "[0::1]", "[0::1]"),
        (["b.test", "*.a.test"], "x.a.test", "x.a.test"),
        (["b.test", "*.a.test"], "y.x.a.test", "b.test"),
        (["*.a.test"], "10.0.0.1", "10.0.0.1"),
    ],
)
def test_a_host_is_replaced_only_if_clients_would_refuse_it(names: list[str], host: str, wanted: str) -> None:
    assert named_url(names, f"https://{host}:7401") == f"https://{wanted}:7401"


def test_clients_get_the_name_and_doctor_compares(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hosts, lookup = {"127.0.0.1", "files.home.test", "nas.new.test"}, socket.getaddrinfo

    def resolve(host: str, *more: Any, **named: Any) -> Any:
        if host not in hosts:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return lookup("127.0.0.1", *more, **named)

    atoll, authority = Atoll(tmp_path, monkeypatch), new_authority()
    (ca := tmp_path / "ca.pem").write_bytes(authority.pem)
    chain, key = put_pair(tmp_path, authority.issue("files.home.test"))
    options = (*FEW, "--tls-cert", str(chain), "--tls-key", str(key))
    with MachineWorld(tmp_path, machines=3, options=options, start=False) as world:
        first, *_ = [one.start() for one in world.machines]
        wait_until(lambda: all("ready: serving" in one.log for one in world.machines), "all are ready")
        monkeypatch.setattr(socket, "getaddrinfo", resolve)

        def use(name: str) -> None:
            url = f"https://{name}:{first.port + 1}"
            write_profile("nas", [url], ACCESS, SECRET, True, ca_file=str(ca))
            wait_until(lambda: atoll("ls").code == 0, "the certificate is in use")
            assert atoll("env", "-o", "json").json["AWS_ENDPOINT_URL"] == f"https://{name}:{first.port}"
            atoll("user", "create", user := name.partition(".")[0], "--no-password")
            invited = atoll("user", "link", user)
            assert f"{url}/#/" in invited.out, invited
            with Client.from_profile() as client:
                assert [one.api_url for one in client.members()] == [url]

        def renew(*names: str) -> None:
            put_pair(tmp_path, authority.issue(*names))
            first.signal_peer(0, signal.SIGHUP)

        use("files.home.test")
        said = atoll("doctor").out
        assert "the first certificate to expire" in said and "cannot reach m" not in said
        renew("*.new.test")
        use("nas.new.test")
        wait_until(lambda: "but its links begin with https://files.home.test" in atoll("doctor").out)
        renew("*.new.test", "files.home.test")
        hosts.remove("files.home.test")
        wait_until(lambda: "does not lead from here to 127.0.0.1" in atoll("doctor").out)

        with Client.from_profile(patience_s=0.0) as client:
            for _ in range(6):  # it learns addresses that it refuses
                client.buckets()
            first.kill()
            for _ in range(8):
                with pytest.raises(Unavailable) as failure:
                    client.buckets()
                assert failure.value.code != "CertificateNotTrusted"
