"""The unit under a real systemd, which is process 1 of a container of the image."""

import pytest

from tests import ROOT
from tests.support.deploy.containers import IMAGE, Engine
from tests.support.waiting import wait_until

pytestmark = pytest.mark.outside


def test_systemd_starts_reloads_restarts_and_stops_a_machine(engine: Engine) -> None:
    """Goal: the start ends when the buckets exist. A reload takes a disk that was mounted after the start. A killed
    supervisor is started again. A disk that is not mounted gets nothing written, and does not stop the others."""
    unit = f"--volume={ROOT / 'deploy/systemd/atoll.service'}:/etc/systemd/system/atoll.service:ro"
    rights = "--user=0", "--cap-add=SYS_ADMIN", "--systemd=always", "--no-healthcheck", "--network=none"
    engine.run("it", {}, *rights, unit, "--entrypoint=/lib/systemd/systemd", IMAGE, "--unit=basic.target")

    def sh(script: str) -> str:
        done = engine.attempt(
            "exec", "--env=ATOLL_CREDENTIALS_FILE=/mnt/disk1/root.json", "it", "sh", "-ec", script
        )
        assert done.returncode == 0, done.stderr + engine.podman("exec", "it", "journalctl", "--lines=40")
        return done.stdout.strip()

    def told(what: str) -> str:
        return sh(f"systemctl show atoll --value --property={what}")

    def add(count: int) -> None:
        disks = ", ".join(f'"/mnt/disk{number + 1}"' for number in range(count))
        sh(f"mkdir /mnt/disk{count}; mount -t tmpfs -o size=1G,uid=10001 disk /mnt/disk{count}")
        sh(f"printf '[serve]\\ndata = [{disks}]\\nbuckets = \"photos\"\\n' > /etc/atoll/atoll.toml")

    wait_until(lambda: engine.attempt("exec", "it", "systemctl", "is-active", "basic.target").returncode == 0)
    sh("mkdir /etc/atoll; mount --make-rshared /")  # as systemd does outside a container
    for count in (1, 2, 3):
        add(count)
    sh("systemctl start atoll; atoll put /etc/passwd photos/kept; ls /var/lib/atoll/*")
    assert "3 of 3" in told("StatusText")
    assert "Seccomp:\t2" in sh(f"cat /proc/{told('MainPID')}/status")
    add(4)
    sh("systemctl reload atoll")
    wait_until(
        lambda: "4 of 4" in told("StatusText") and sh("atoll health || true") == "healthy", "it joins", 300
    )

    sh(f"kill -KILL {told('MainPID')}")
    wait_until(lambda: (told("NRestarts"), told("ActiveState")) == ("1", "active"), "it is back", 300)
    sh("systemctl stop atoll; umount /mnt/disk4; chown atoll /mnt/disk4")
    assert (told("Result"), sh("pgrep --uid atoll || true")) == ("success", "")
    sh("systemctl start atoll; atoll cat photos/kept | cmp - /etc/passwd")
    assert "3 of 4" in told("StatusText") and sh("ls -A /mnt/disk4") == ""
