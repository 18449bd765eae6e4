"""`atoll setup --rows` under a real systemd, with the unit's sandbox and the service's own user."""

import re

import pytest

from tests.support.deploy import servers
from tests.support.deploy.servers import BARE, Server, disks
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.outside, pytest.mark.timeout(1800)]

COMPARE = "atoll cat photos/kept --patience 60 | cmp - /usr/bin/bash; atoll put /etc/passwd photos/later"


def test_the_databases_of_a_service_move_and_their_ssd_may_come_late(tmp_path):
    with servers.site(tmp_path, installs=False) as site:
        server = Server(site, 1, disks("a", 3) | {"ssd": "ssd"}, BARE)
        server.sh("make -C /clone install; atoll setup /mnt/disk* --yes")
        server.sh("atoll mb photos; atoll put /usr/bin/bash photos/kept")

        # The sandbox allows all of /mnt already, so the SSD is mounted elsewhere.
        mount = "mount --bind /mnt/ssd /srv/fast/ssd"
        server.sh("mkdir -p /srv/fast/ssd; echo 'none /srv/fast/ssd ext4 noauto,nofail 0 0' >> /etc/fstab")
        setup = "atoll setup --rows /srv/fast/ssd --yes"
        assert "no disk is mounted" in server.attempt(setup).stdout
        server.sh(mount)
        server.sh(re.search("`(touch .*?)`", server.attempt(setup).stdout)[1])
        assert "moved 3 databases" in server.sh(setup)
        server.sh(COMPARE)
        assert server.sh("stat -c %U /srv/fast/ssd/*/atoll.db").split() == ["atoll"] * 3
        assert "srv-fast-ssd.mount" in server.sh("systemctl show -p After atoll")
        assert "starting the service" not in server.sh(setup)

        server.reboot()
        wait_until(lambda: "rows are missing" in server.sh("journalctl -u atoll -n 9"), "the SSD is missed")
        assert not server.sh("ls -A /srv/fast/ssd")
        server.sh(mount)
        server.await_health()
        server.sh(COMPARE)
