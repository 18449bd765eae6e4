"""No data disk of an encrypted cluster holds a secret in clear, and the disks and the master key still start it."""

import base64
import hashlib
import json
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest

from atoll.client import Client
from peer.runtime.local_keys import all_remembered
from peer.services.clusterkey.sealed import Keyring, recipients_in, recipients_of
from peer.storage.datadir import KEY_FILE, PEER_FILE, ROOT_FILE, read_cluster_keys
from tests.support.cluster import forked
from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.cluster.world import PATIENCE_S
from tests.support.released import sealed_fixture
from tests.support.released.earlier import LEVEL, earlier_code
from tests.support.waiting import wait_until
from tools.clikit.exits import PARTLY, USAGE
from tools.dev.layout import peer_environment

pytestmark = pytest.mark.slow

NEW_SECRET = "the-second-root-secret-0123456789"
TOKEN = "token-in-the-address-of-a-hook"


def forms(secret: bytes) -> Iterable[bytes]:
    """Raw, in hex, and in both alphabets of base64 at each alignment; and hashed, which would confirm a guess."""
    for text in (secret, b"%b:%b" % (ACCESS.encode(), secret)):
        digest = hashlib.sha256(text).digest()[:8]
        yield from (digest, digest.hex().encode())
    yield from (secret, secret.hex().encode(), secret.hex().upper().encode())
    for shift in range(3):
        for encode in (base64.b64encode, base64.urlsafe_b64encode):
            yield encode(bytes(shift) + secret)[4:-4]


def exposed(disks: Iterable[Path], *secrets: bytes | str) -> set[str]:
    """The names of the files in which one of the secrets occurs."""
    wanted = [form for one in secrets for form in forms(one.encode() if isinstance(one, str) else one)]
    names = set()
    for file in (file for disk in disks for file in disk.rglob("*") if file.is_file()):
        content = file.read_bytes().strip(b"\0")
        if any(form in content for form in wanted):
            names.add(file.name)
    return names


def write_keys(file: Path, *keys: bytes) -> Path:
    (new := file.with_suffix(".new")).write_text("".join(f"{key.hex()}\n" for key in keys))
    return new.replace(file)


def wait_until_sealed_for(machine: Machine, *masters: bytes) -> None:
    def recipients() -> list[set[bytes]]:
        return [recipients_in(read_cluster_keys(disk / KEY_FILE)) for disk in machine.disks]

    wait_until(lambda: recipients() == [recipients_of(masters)] * len(machine.disks), "the disks are sealed")


def hooks(machine: Machine) -> list[str]:
    """They lead to the machine's own API, which refuses them."""
    return ["--alert", f"{machine.url}/{TOKEN}", "--code-hook", f"{machine.url}/?{TOKEN}"]


def atoll(place: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run a command that is given no key."""
    return forked.run(
        [sys.executable, "-m", "tools.cli", *map(str, arguments)], stdin=subprocess.DEVNULL, capture_output=True,
        env=peer_environment() | {"ATOLL_CONFIG_HOME": str(place)}, text=True, timeout=300,
    )  # fmt: skip


def root_client(machine: Machine, secret: str) -> Client:
    return Client(machine.url, access_key=ACCESS, secret_key=secret, patience_s=PATIENCE_S)


def store(world: MachineWorld) -> None:
    with world.client() as client:
        client.create_bucket("kept")
        client.put("kept", "a", b"content")


def replace_both_keys(world: MachineWorld, old: bytes, new: bytes) -> None:
    write_keys(world.key_file, new, old)
    assert (done := world.atoll("ring", "rotate-key", "--yes")).returncode == 0, done.stderr
    write_keys(world.key_file, new)
    with world.client() as client:
        client.set_root_key(ACCESS, NEW_SECRET)


def test_no_secret_is_on_the_disks_after_a_start_or_a_rotation(tmp_path: Path) -> None:
    master, new_master, key, new_key = (os.urandom(32) for _ in range(4))
    secrets = master, new_master, key, new_key, SECRET, NEW_SECRET, TOKEN
    with MachineWorld(tmp_path, disks=3, start=False) as world:
        machine, master_file = world.machines[0], write_keys(tmp_path / "master", master)
        key_option = "--cluster-key-file", str(write_keys(world.key_file, key))
        machine.start(*key_option, "--encryption-key-file", str(master_file), *hooks(machine))
        world.wait_healthy()
        store(world)
        with world.client() as client:  # the record of a move names its key
            client.put("kept", "folder/a", b"content")
        assert world.atoll("mv", "-r", "--rename", "kept/folder", "kept/renamed").returncode == 0
        assert not exposed(machine.disks, *secrets)

        write_keys(master_file, new_master, master)
        wait_until(lambda: world.atoll("encryption", "rotate").returncode == 0, "the master key is replaced")
        assert all(Keyring(lambda: [new_master]).read(disk / KEY_FILE) == [key] for disk in machine.disks)
        write_keys(master_file, new_master)
        wait_until_sealed_for(machine, new_master)
        assert not exposed(machine.disks, *secrets)

        replace_both_keys(world, key, new_key)
        assert not exposed(machine.disks, *secrets)
        machine.kill()

        # The disks and the master key suffice, also for a further disk.
        world.key_file.unlink()
        machine.disks.append(machine.new_disk(4))
        machine.start()
        with root_client(machine, NEW_SECRET) as client:
            wait_until(machine.is_ready, "the machine is ready")
            assert client.get("kept", "a").read() == b"content"
        wait_until((machine.disks[3] / PEER_FILE).exists, "the new disk has joined")
        for disk in machine.disks:
            assert all_remembered(disk, {})["alert"].endswith(TOKEN)
        shown = atoll(tmp_path, "key", "root", "--show", machine.disks[3], "-o", "json")
        assert json.loads(shown.stdout) == {"access_key": ACCESS, "secret_key": NEW_SECRET}
        assert not exposed(machine.disks, *secrets)


def test_the_printed_advice_replaces_the_cluster_key_without_a_plain_one_on_a_disk(tmp_path: Path) -> None:
    master, new_key = os.urandom(32), os.urandom(32)
    with MachineWorld(tmp_path, disks=3, start=False) as world:
        machine = world.machines[0]
        machine.start("--encryption-key-file", str(write_keys(tmp_path / "master", master)))
        world.wait_healthy()
        for option in ("--plan", "--help"):
            told = world.atoll("ring", "rotate-key", option)
            assert "a copy of a disk's cluster.key" in " ".join((told.stdout + told.stderr).split())
        assert machine.stop() == 0

        away = machine.disks[2].rename(tmp_path / "away")
        world.key_file.write_text(f"{new_key.hex()}\n{(machine.disks[0] / KEY_FILE).read_text()}")
        key_option = "--cluster-key-file", str(world.key_file)
        machine.start(*key_option)
        wait_until(
            lambda: world.atoll("ring", "rotate-key", "--yes").returncode == PARTLY, "the key is replaced"
        )
        write_keys(world.key_file, new_key)
        assert machine.stop() == 0

        # The operator has never seen the old key, which the returning disk needs.
        away.rename(machine.disks[2])
        machine.start(*key_option)
        wait_until(lambda: "The old one is the line in the disk's cluster.key" in machine.log, "it advises")
        world.key_file.write_text(f"{new_key.hex()}\n{(machine.disks[2] / KEY_FILE).read_text()}")
        world.wait_healthy()
        assert not exposed(machine.disks, new_key)


def test_an_upgraded_cluster_can_go_back_and_is_clean_after_the_advised_replacement(tmp_path: Path) -> None:
    master, key, new_key = (os.urandom(32) for _ in range(3))
    with MachineWorld(tmp_path, disks=2, start=False) as world:
        machine, now = world.machines[0], dict(world.machines[0].environment)
        earlier = now | {
            "PYTHONPATH": str(earlier_code(tmp_path / "earlier", LEVEL - 1)),
            "PYTHONDONTWRITEBYTECODE": "",
        }
        machine.options += ["--cluster-key-file", str(write_keys(world.key_file, key))]
        machine.environment = earlier
        machine.start("--encryption-key-file", str(write_keys(tmp_path / "master", master)), *hooks(machine))
        world.wait_healthy()
        store(world)
        assert exposed(machine.disks, key, SECRET, TOKEN) >= {KEY_FILE, ROOT_FILE, PEER_FILE}
        for machine.environment in (now, earlier, now):
            assert machine.stop() == 0
            if len(machine.disks) == 2:
                machine.disks.append(machine.new_disk(3))
            machine.start()
            world.wait_healthy()
            assert machine.call("GET", "/v1/buckets/kept/objects/a").body == b"content"
            wait_until_sealed_for(machine, master)
            assert not exposed(machine.disks, key, TOKEN)
        replace_both_keys(world, key, new_key)
        assert not exposed(machine.disks, master, key, new_key, NEW_SECRET, TOKEN)


def test_a_disk_of_the_last_release_loses_the_hash_of_the_root_key_and_can_go_back(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, start=False) as world:
        machine, now = world.machines[0], dict(world.machines[0].environment)
        earlier = now | {"PYTHONPATH": str(earlier_code(tmp_path / "earlier")), "PYTHONDONTWRITEBYTECODE": ""}
        machine.options += ["--encryption-key-file", str(write_keys(tmp_path / "master", os.urandom(32)))]
        machine.environment = earlier
        machine.start().wait_ready()
        with world.client() as client:
            client.set_root_key(ACCESS, NEW_SECRET)  # the setting is outdated now, and must still start
        for machine.environment, files in ((now, set()), (now, set()), (earlier, {PEER_FILE}), (now, set())):
            assert machine.stop() == 0
            machine.start().wait_ready()
            assert exposed(machine.disks, SECRET) == files
        assert machine.stop() == 0
        machine.environment = now | {"ATOLL_ROOT_SECRET_KEY": "a-third-root-secret-0123456789"}
        assert machine.start().exit_code() and "undo the change of the setting" in machine.log


def test_after_encryption_off_the_disks_start_in_both_advised_ways(tmp_path: Path) -> None:
    master, own_key = os.urandom(32), os.urandom(32)
    with MachineWorld(tmp_path, start=False) as world:
        machine, master_file = world.machines[0], write_keys(tmp_path / "master", master)
        machine.start("--encryption-key-file", str(master_file)).wait_ready()
        said = world.atoll("encryption", "off").stderr
        assert "keep the master key" in said and "--cluster-key-file" in said and "ring rotate-key" in said
        store(world)
        assert machine.stop() == 0

        master_file.unlink()
        assert machine.start().exit_code()
        refusal = machine.log.splitlines()[-1]
        assert (
            "give Atoll that master key, or a plain copy of the cluster key as --cluster-key-file" in refusal
        )

        write_keys(master_file, master)
        world.key_file.write_text(f"{own_key.hex()}\n{(machine.disks[0] / KEY_FILE).read_text()}")
        key_option = "--cluster-key-file", str(world.key_file)
        machine.start(*key_option).wait_ready()
        assert (done := world.atoll("ring", "rotate-key", "--yes")).returncode == 0, done.stderr
        write_keys(world.key_file, own_key)
        assert machine.stop() == 0

        master_file.unlink()
        machine.start(*key_option).wait_ready()
        with world.client() as client:
            client.create_bucket("later")
            client.put("later", "a", client.get("kept", "a").read())
        assert world.atoll("status").returncode == 0
        assert not exposed(machine.disks, own_key, SECRET)


def test_commands_open_the_files_with_either_key(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, start=False) as world:
        machine, master_file = world.machines[0], write_keys(tmp_path / "master", os.urandom(32))
        disk = machine.disks[0]
        options = ["--cluster-key-file", str(world.key_file), "--encryption-key-command"]
        machine.start(*options, shlex.join(["cat", str(master_file)]), *hooks(machine)).wait_ready()
        listing = "--endpoint", machine.url, "ls", "--credentials-file"
        for gone in (master_file, world.key_file):
            hidden = gone.rename(tmp_path / "hidden")
            assert (done := atoll(tmp_path, *listing, disk / ROOT_FILE)).returncode == 0, done.stderr
            assert "sealed" not in atoll(tmp_path, "doctor", "--data", disk).stdout
            assert (done := atoll(tmp_path, "recover", "root", "--data", disk, "--yes")).returncode == 0, (
                done.stderr
            )
            hidden.rename(gone)
        copy = shutil.copy(disk / ROOT_FILE, machine.place)
        assert "atoll key root --show" in atoll(tmp_path, *listing, copy).stderr


def test_a_disk_starts_with_the_cluster_key_alone_and_outlasts_a_wrong_master_key(tmp_path: Path) -> None:
    master = os.urandom(32)
    with MachineWorld(tmp_path, start=False) as world:
        machine, master_file = world.machines[0], write_keys(tmp_path / "master", master)
        key_option = "--cluster-key-file", str(world.key_file)
        machine.start(*key_option, "--encryption-key-file", str(master_file), *hooks(machine)).wait_ready()
        store(world)
        assert machine.stop() == 0

        write_keys(master_file, os.urandom(32))  # a wrong one must not replace the right one's seal
        machine.start(*key_option)
        wait_until(lambda: machine.json_of("/v1/buckets"), "the root key works")
        assert machine.stop() == 0

        master_file.unlink()
        assert machine.start().exit_code() not in (0, USAGE), "systemd would not try again"
        assert "is sealed with a master key that is not at hand" in machine.log
        write_keys(master_file, master)
        machine.start().wait_ready()
        assert machine.call("GET", "/v1/buckets/kept/objects/a").body == b"content"
        assert all_remembered(machine.disks[0], {})["alert"].endswith(TOKEN)


def test_the_sealed_disk_of_format_level_17_opens(tmp_path: Path) -> None:
    environment = {"ATOLL_ENCRYPTION_KEY": sealed_fixture.MASTER}
    with MachineWorld(tmp_path, environment=environment, start=False) as world:
        machine = world.machines[0]
        shutil.unpack_archive(sealed_fixture.FIXTURE, machine.disks[0])
        world.key_file.write_text(sealed_fixture.CLUSTER_KEY)
        given = {"cluster_key_file": world.key_file}
        assert all_remembered(machine.disks[0], given)["smtp"] == sealed_fixture.SMTP
        machine.start().wait_ready()
        assert machine.call("GET", "/v1/buckets/kept/objects/a").body == sealed_fixture.CONTENT
