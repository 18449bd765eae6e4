"""A reader follows docs/homes.md, with wireguard-go on shaped lines. The commands and WireGuard's file are the page's."""

import json
import os
import re
import shlex
import shutil
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

from atoll.client.sync import Client
from peer.runtime.local_keys import root_document
from tests import ROOT
from tests.support.deploy.households import Server, Street, inside
from tests.support.documents import fences
from tests.support.network.homes import internet
from tests.support.waiting import wait_until
from tools.setup import steps

pytestmark = [pytest.mark.outside, pytest.mark.timeout(1800)]

PAGE = ROOT / "docs/homes.md"
MAKE_KEY, START_VPN, SET_UP, READDRESS, THROTTLE = fences(PAGE, "sh")
FOUND, JOIN = SET_UP.splitlines()
WITHOUT_PORT = 2
"""The home to which nothing can connect."""
DEADLINE_S = 300


def vpn_address(server: Server) -> str:
    return f"10.8.0.{server.number + 1}"


def follow(server: Server, line: str, stdin: str = "") -> str:
    """Run a line of the page, with this machine's disk and address."""
    line = re.sub(r"10\.8\.0\.\d", vpn_address(server), line.replace("/mnt/disk{1..2}", str(server.disk)))
    words = shlex.split(line)[1:]
    print(said := server.atoll(*words, *["--yes"] * (words[0] == "setup"), stdin=stdin))
    return said


def invite(inviter: Server, new: Server) -> str:
    there, here = JOIN.split(" | ")
    return follow(new, here, inviter.atoll(*shlex.split(there)[3:]))


class Owner:
    def __init__(self, street: Street) -> None:
        self.street, self.files, self._public_keys = street, {}, {}

    # --- WireGuard

    def make_key(self, server: Server) -> None:
        self._public_keys[server.number] = server.sh(MAKE_KEY)

    def configure(self, server: Server) -> None:
        (text,) = fences(PAGE, "ini")
        interface, peer = text.replace("10.8.0.1", vpn_address(server)).split("\n\n")
        parts = [interface.replace("PRIVATE-KEY", server.sh("cat /etc/wireguard/key"))]
        for other in self.street.servers:
            part = peer.replace("PUBLIC-KEY", self._public_keys[other.number])
            part = part.replace("10.8.0.2", vpn_address(other))
            part = part.replace("ben.example.org", self.street.dns_name(other.number))
            parts += [re.sub(".*Endpoint.*\n", "", part) if other.number == WITHOUT_PORT else part] * (
                other is not server
            )
        (file := server.system / "root/etc/wireguard/wg0.conf").write_text("\n".join(parts))
        file.chmod(0o600)  # the page's umask

    def let_a_minute_pass(self) -> None:
        for server in self.street.servers:
            assert server.fire_timers() == ""

    # --- Atoll

    @contextmanager
    def laptop(self, server: Server):
        """An operator's client on the LAN of this machine, which checks the certificate for the LAN's address."""
        keys = root_document(server.disk / "root.json")
        tls = ssl.create_default_context(cafile=server.disk / "ca.pem")
        url = f"https://{server.address}:7401"
        with inside(server.router), Client(url, **keys, tls=tls, patience_s=120) as client:
            yield client

    def store(self, client: Client, size: int) -> None:
        name, body = os.urandom(8).hex(), os.urandom(size)
        client.put("photos", name, body)
        self.files[name] = body

    def read_all(self, server: Server) -> None:
        with self.laptop(server) as client:
            assert {entry.key for entry in client.list("photos")} == set(self.files)
            assert not [
                name for name, body in self.files.items() if client.get("photos", name).read() != body
            ]

    @contextmanager
    def people_working(self, *servers: Server):
        """No request of theirs may fail."""
        done = threading.Event()

        def work(server: Server) -> None:
            with self.laptop(server) as client:
                self.store(client, 200_000)
                while not done.wait(2):
                    self.store(client, 40_000)
                self.store(client, 200_000)

        with ThreadPoolExecutor() as threads:
            working = [threads.submit(work, server) for server in servers]
            try:
                yield
            finally:
                done.set()
        for one in working:
            one.result()

    def await_health(self) -> None:
        """In every home, three machines at their VPN addresses, of which one may fail."""
        wanted = {(one.name, f"{vpn_address(one)}:7402", "alive") for one in self.street.servers}

        def is_well(server: Server) -> bool:
            code, said = server.attempt("status", "-o", "json")
            cluster = json.loads(said) if code == 0 else {"nodes": []}
            nodes = [(node["zone"], node["peer_address"], node["state"]) for node in cluster["nodes"]]
            return sorted(nodes) == sorted(wanted) and cluster["tolerates"] == 1

        for server in self.street.servers:
            try:
                wait_until(lambda server=server: is_well(server), f"{server.name} is healthy", DEADLINE_S)
            except AssertionError:
                print(server.attempt("status").said, server.log[-5000:])
                raise


@pytest.fixture
def owner(tmp_path):
    if not all(
        shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin") for name in ("wg", "wireguard-go", "nft")
    ):
        pytest.skip("WireGuard or nft is missing; make test-deps installs them")
    with internet(mbit=10) as net, closing(Street(tmp_path, net)) as street:
        owner = Owner(street)
        for server in street.servers:
            owner.make_key(server)
        for server in street.servers:
            owner.configure(server)
        yield owner


def test_a_cluster_is_filled_on_a_lan_moves_to_three_homes_and_outlives_one(owner):
    street, (ann, ben, cat) = owner.street, owner.street.servers
    ann.setup()
    for server in (ben, cat):
        server.setup("--from", "-", stdin=ann.atoll("setup", "--invite"))
    with owner.laptop(ann) as client:
        client.create_bucket("photos")
        for size in (10, 30_000, 300_000, 5_000_000):
            owner.store(client, size)

    assert "start its VPN" in ann.attempt(*shlex.split(READDRESS)[1:], "--yes").said
    for server in street.servers:
        server.sh(START_VPN)
    for server in street.servers:
        assert f"Web UI: https://{server.address}:7401" in follow(server, READDRESS)
    owner.await_health()
    follow(ann, THROTTLE)

    for server in street.servers:
        server.power_off()
        server.stop_vpn()
        street.move(server.number, forwards=server.number != WITHOUT_PORT)
        server.boot()
    wait_until(
        lambda: all("no address in place of 10.8.0." in one.log for one in street.servers),
        "they wait for the VPN",
    )
    for server in street.servers:
        server.sh(START_VPN)
    owner.await_health()
    assert not [one.name for one in street.servers if "address has changed" in one.log]
    with owner.laptop(cat) as client:
        home = f"https://{cat.address}:7401"
        client.cluster()
        assert client._core.book.urls() == [node.api_url for node in client.members()] == [home]
        client.create_user("cat")
        assert client.make_sign_in_link("cat").url.startswith(home)

    with owner.people_working(ann, cat):
        street.renumber(ben.number)
        owner.let_a_minute_pass()
    owner.await_health()
    street.net.drop(ann.number)  # the two others need each other at the new address
    with owner.people_working(ben, cat):
        wait_until(lambda: cat.attempt("health").code, "the missing home is noticed", DEADLINE_S)
    street.net.restore(ann.number)
    owner.await_health()

    with owner.people_working(ann, cat):
        heir = street.lose(ben.number)
        owner.make_key(heir)
        for server in street.servers:
            owner.configure(server)
        heir.sh(START_VPN)
        owner.let_a_minute_pass()
        assert "any one machine may fail" in invite(ann, heir)
        owner.await_health()
    street.net.drop(cat.number)
    owner.read_all(heir)
    owner.read_all(ann)


def test_a_cluster_is_founded_in_its_homes_and_a_system_is_reinstalled(owner):
    street, (ann, ben, cat) = owner.street, owner.street.servers
    for server in street.servers:
        street.move(server.number, forwards=server.number != WITHOUT_PORT)
    for server in street.servers:
        server.sh(START_VPN)
    assert f"Sign in as admin: https://{ann.address}:7401/" in follow(ann, FOUND)
    kit = (ann.home / "atoll-kit").read_text()
    assert "10.8.0.1:7402" in kit
    for server in (ben, cat):
        invite(ann, server)
    with owner.laptop(cat) as client:
        client.create_bucket("photos")
        owner.store(client, 300_000)

    cat.reinstall()
    assert "start the VPN" in cat.attempt("setup", cat.disk, "--from", "-", "--yes", stdin=kit).said
    owner.make_key(cat)
    for server in street.servers:
        owner.configure(server)
    cat.sh(START_VPN)
    for server in (ann, ben):
        assert server.fire_timers() == ""
    cat.setup("--from", "-", stdin=kit)
    owner.await_health()
    owner.read_all(cat)


def test_a_machine_reboots_while_the_name_of_a_lost_home_has_lapsed(owner):
    """Nothing can connect to `cat`, so it depends on the names. The one that lapses comes first in its file."""
    street, (ann, ben, cat) = owner.street, owner.street.servers
    for server in street.servers:
        street.move(server.number, forwards=server.number != WITHOUT_PORT)
    for server in street.servers:
        server.sh(START_VPN)
    follow(ann, FOUND)
    for server in (ben, cat):
        invite(ann, server)
    with owner.laptop(cat) as client:
        client.create_bucket("photos")
        owner.store(client, 300_000)
    owner.await_health()

    street.net.drop(ann.number)
    with street.name_lapsed(ann.number):
        cat.power_off()
        cat.stop_vpn()
        cat.sh(START_VPN)
        starts = cat.log.count("ready: serving")
        cat.boot()
        wait_until(lambda: cat.log.count("ready: serving") > starts, "it serves again", DEADLINE_S)
        with owner.laptop(cat) as client:
            owner.store(client, 300_000)
        owner.read_all(ben)
        complaint = cat.fire_timers()
        assert street.dns_name(ann.number) in complaint and complaint.endswith("failed")
    street.net.restore(ann.number)
    owner.let_a_minute_pass()
    owner.await_health()
    owner.read_all(ann)


def test_machines_that_have_moved_without_a_vpn_are_invited_again(owner, monkeypatch):
    street, (ann, *others) = owner.street, owner.street.servers
    ann.setup()
    for server in others:
        server.setup("--from", "-", stdin=ann.atoll("setup", "--invite"))
    for server in street.servers:
        server.power_off()
        street.move(server.number, forwards=server.number != WITHOUT_PORT)
    for server in street.servers:
        server.sh(START_VPN)
        server.boot()
    with monkeypatch.context() as patch:  # the owner leaves it waiting
        patch.setattr(steps, "wait_while", lambda obstacle: obstacle())
        assert "keeps trying" in ann.attempt(*shlex.split(READDRESS)[1:], "--yes").said
    wait_until(lambda: not ann.attempt("setup", "--invite").code, "it invites")
    for server in others:
        there, here = JOIN.split(" | ")
        words = shlex.split(here.replace("10.8.0.2", vpn_address(server)))[3:]
        print(server.attempt("setup", *words, "--yes", stdin=ann.atoll(*shlex.split(there)[3:])).said)
    follow(ann, READDRESS)
    owner.await_health()
