"""`atoll setup --zone`, with real peers and a stand-in for systemd."""

import socket
from contextlib import closing, contextmanager

import pytest

from tests.support.deploy.stand_in import LocalHost, LocalHosts
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]


class Unzoned(LocalHost):
    """Only setup knows its host name, so its service needs --zone."""

    def _place(self) -> str:
        return f'host = "{self.address}"\nport = {self.port}\n'

    @contextmanager
    def _entered(self):
        with super()._entered() as patch:
            patch.setattr(socket, "gethostname", lambda: self.name)
            yield patch


@pytest.fixture
def site(tmp_path):
    with closing(LocalHosts(tmp_path)) as site:
        yield site


def zones(server):
    with server.client() as client:
        return sorted((node.name, node.raw["zone"]) for node in client.nodes())


def join(new, inviter, zone):
    return new.setup("--from", "-", "--zone", zone, stdin=inviter.atoll("setup", "--invite"))


def test_machines_share_a_zone_through_a_change_a_reinstallation_and_a_loss(site):
    first, second, ben, cat = (site.machine(name, Unzoned) for name in ("nas-1", "nas-2", "nas-3", "nas-4"))
    first.setup("--zone", "attic")
    first.atoll("mb", "photos")
    first.atoll("put", __file__, "photos/kept")
    assert "attic becomes ann" in first.setup("--zone", "ann")
    for server, zone in ((second, "ann"), (ben, "ben"), (cat, "cat")):
        said = join(server, first, zone)
    assert "any one machine may fail" in said
    wanted = [("nas-1", "ann"), ("nas-2", "ann"), ("nas-3", "ben"), ("nas-4", "cat")]
    assert zones(first) == wanted
    assert "may fail      1 machine" not in ben.setup("--zone", "cat", "--dry-run")

    second.reinstall()
    second.setup("--from", first.home / "atoll-kit")
    assert 'zone = "ann"' in (second.etc / "atoll.toml").read_text()

    cat.power_off()
    heir = site.machine("elsewhere/nas-4", Unzoned)  # at another address
    wait_until(lambda: first.attempt("health").code, "the loss is noticed")
    join(heir, first, "cat")
    wait_until(lambda: zones(first) == wanted and not first.attempt("health").code, "it is replaced", 300)
    assert "a reinstallation" in heir.atoll("cat", "photos/kept").replace("_", " ")


def test_a_folder_s_backup_keeps_its_zone(site):
    first, second = (site.machine(name, Unzoned) for name in ("nas-1", "nas-2"))
    first.setup("--zone", "ann", "--backup", site.home / "usb")
    before = first.files()
    assert "would fail" in first.attempt("setup", "--zone", "attic", "--yes").said and first.files() == before
    invitation = first.atoll("setup", "--invite")
    said = second.attempt(
        "setup", second.disk, "--from", "-", "--zone", "ann", "--yes", stdin=invitation
    ).said
    assert "any machine of the zone ann may write the backup main" in said
