"""After the loss of the system disk, a kit opens the sealed disks if it has either of their keys."""

import os

import pytest

from peer.runtime.local_keys import all_remembered
from peer.services.clusterkey.sealed import recipients_in, recipients_of
from peer.storage.datadir import KEY_FILE, read_cluster_keys
from tests.support.deploy.stand_in import LocalHosts
from tests.support.deploy.stories import found, names
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def site(tmp_path):
    (tmp_path / "usb").mkdir()
    yield (site := LocalHosts(tmp_path))
    site.close()


def write_above(file):
    key = os.urandom(32)
    file.write_text(f"{key.hex()}\n{file.read_text()}")
    return key


def test_a_kit_from_before_a_new_cluster_key_reinstalls_with_the_remembered_options(site):
    server, kit, _ = found(site)
    with (server.etc / "atoll.toml").open("a") as file:
        file.write('code-hook = "/bin/true token"\n')
    server.power_off()
    server.setup()
    assert all_remembered(server.disk, {})["code_hook"] == "/bin/true token"
    key = write_above(server.etc / "key")
    server.atoll("ring", "rotate-key", "--yes")
    server.reinstall()
    server.setup("--from", "-", stdin=kit)
    assert names(server) == {"first"} and (server.etc / "key").read_text().split() == [key.hex()]
    assert all_remembered(server.disk, {})["code_hook"] == "/bin/true token"


def test_a_kit_with_neither_key_is_refused_and_changes_nothing(site):
    server, kit, _ = found(site)
    master = write_above(server.etc / "master")
    wait_until(lambda: server.attempt("encryption", "rotate").code == 0, "the master key is replaced")
    (server.etc / "master").write_text(master.hex())
    wait_until(lambda: recipients_in(read_cluster_keys(server.disk / KEY_FILE)) == recipients_of([master]))
    write_above(server.etc / "key")
    server.atoll("ring", "rotate-key", "--yes")
    server.reinstall()
    before = server.files()
    assert "give a newer kit" in server.attempt("setup", server.disk, "--from", "-", "--yes", stdin=kit).said
    assert server.files() == before
    (server.etc / "master").write_text(master.hex())
    server.setup()
    assert names(server) == {"first"}
