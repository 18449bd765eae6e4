"""A profile outlives the machine and the disk that it was made with."""

import json
import os
from pathlib import Path

import pytest

from atoll.client.fallback import endpoints_of, file_of
from atoll.client.profile import config_path, load_profile
from tests.support.cli.runner import Atoll
from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.world import FEW
from tests.support.waiting import wait_until
from tools.clikit.profiles import write_profile


def test_the_profile_of_the_readme_survives_its_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    atoll = Atoll(tmp_path, monkeypatch)
    with MachineWorld(tmp_path, machines=3, options=(*FEW, "--tls", "auto"), start=False) as world:
        urls = [one.start().url.replace("http:", "https:") for one in world.machines]
        wait_until(lambda: all("ready: serving" in one.log for one in world.machines), "all are ready")
        first, disk = world.machines[0], world.machines[0].disks[0]
        given = ("--endpoint", urls[0], "--credentials-file", str(disk / "root.json"))

        def knows_all() -> bool:
            assert atoll("profile", "add", "nas", *given).code == 0
            return sorted(load_profile("nas").endpoints) == sorted(urls)

        wait_until(knows_all, "the profile has all machines")
        (own := tmp_path / "ca.pem").write_bytes((disk / "ca.pem").read_bytes())
        for name, file in (("named", disk / "ca.pem"), ("own", own)):
            assert atoll("profile", "add", name, *given, "--ca-file", str(file)).code == 0
        assert load_profile("own").ca_file == str(own)
        first.kill()
        disk.rename(first.place / "disk-gone")
        assert [atoll("ls", "--profile", name).code for name in ("nas", "named")] == [0, 0]


def test_a_profile_learns_the_machines_that_it_lacks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    atoll = Atoll(tmp_path, monkeypatch)
    with MachineWorld(tmp_path, machines=3) as world:
        first, *others = world.machines
        write_profile("nas", [first.url], ACCESS, SECRET, True)
        written, file = config_path().read_bytes(), file_of("nas")
        file.mkdir()  # not even root can write it
        os.utime(file, (0, 0))
        assert atoll("ls").code == 0
        file.rmdir()
        file.write_text("[damaged")
        os.utime(file, (0, 0))
        assert atoll("ls").code == 0
        assert endpoints_of(load_profile()) == (first.url,)
        first.kill()
        assert atoll("ls").code == 0
        assert set(endpoints_of(load_profile())) == {one.url for one in others}
        assert config_path().read_bytes() == written

        kept, secure = json.loads(file.read_text()), first.url.replace("http:", "https:")
        for url, key, change in (
            (first.url, ACCESS, {"cluster": "another"}),
            (first.url, "of-another-cluster", {}),
            (secure, ACCESS, {"profile": [ACCESS, secure]}),
        ):
            write_profile("nas", [url], key, SECRET)
            file.write_text(json.dumps(kept | change))
            assert endpoints_of(load_profile()) == (url,)
