"""Bare Debian machines for `atoll setup`: containers under a real systemd, with disks that outlive them."""

import json
import re
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from tests import ROOT
from tests.support.deploy import containers
from tests.support.deploy.containers import DEADLINE_S, TOOLS, Engine
from tests.support.waiting import wait_until

BARE, INSTALLED = "localhost/bare", "localhost/installed"
NETWORK = "10.77.0"
HOOK = f"http://{NETWORK}.1:8000/secret-topic"
"""Leads to `DebianHosts.messages`."""
_BOOT = "mount --make-rshared / && exec /lib/systemd/systemd"  # as systemd does outside a container


class Server:
    """Ann has sudo, and a clone in /clone. `disks`: the names of the site's disks, by their folders in /mnt.
    `folders`: further ones that it may read, by their paths there."""

    def __init__(
        self,
        site: DebianHosts,
        number: int,
        disks: dict[str, str],
        image: str = INSTALLED,
        folders: dict[str, Path] | None = None,
    ) -> None:
        self.engine, self.name, self.address = site.engine, f"nas-{number}", f"{NETWORK}.{10 + number}"
        self.disks = disks
        volumes = [f"{site.disk(name)}:/mnt/{folder}" for folder, name in disks.items()]
        volumes += [
            f"{ROOT}:/clone:ro",
            f"{TOOLS}/wheels:/wheels:ro",
            f"{site.home}/pip.conf:/etc/pip.conf:ro",
            *(f"{folder}:{path}:ro" for path, folder in (folders or {}).items()),
        ]
        rights = "--cap-add=SYS_ADMIN", "--systemd=always", "--network=home", f"--ip={self.address}"
        mounts = (f"--volume={volume}" for volume in volumes)
        self.engine.run(self.name, {}, *rights, *mounts, f"--hostname={self.name}", image, "sh", "-c", _BOOT)
        site.pin_bridge_address()
        self._await_systemd()
        self.sh("id ann || useradd -m ann; echo 'ann ALL=NOPASSWD: ALL' > /etc/sudoers.d/ann")
        lines = (f"none /mnt/{folder} ext4 defaults,nofail 0 0\n" for folder in disks)
        self.sh("cat > /etc/fstab", "".join(lines))

    def _await_systemd(self) -> None:
        wait_until(
            lambda: (
                not self.engine.attempt(
                    "exec", self.name, "systemctl", "is-active", "basic.target"
                ).returncode
            ),
            "it boots",
        )

    def command(self, script: str, *flags: str) -> list[str]:
        podman = [*self.engine.inside, "podman", "exec", "--interactive", *flags, self.name]
        return [*podman, "bash", "-e", "-o", "pipefail", "-c", script]

    def attempt(self, script: str, stdin: str = "", user: str = "root") -> subprocess.CompletedProcess[str]:
        """Its `stdout` has the errors, too."""
        done = subprocess.run(
            self.command(f"exec 2>&1; cd; {script}", f"--user={user}"),
            env=self.engine.environment,
            input=stdin,
            stdout=subprocess.PIPE,
            text=True,
            timeout=DEADLINE_S,
        )
        print(f"{self.name}$ {script}\n{done.stdout[-5000:]}", end="", flush=True)
        return done

    def sh(self, script: str, stdin: str = "", user: str = "root") -> str:
        done = self.attempt(script, stdin, user)
        assert done.returncode == 0, done.stdout + self.attempt("journalctl -u atoll -o cat -n 15").stdout
        return done.stdout

    def converse(self, script: str, replies: dict[str, str]) -> str:
        """Run it as Ann in a terminal, and type each reply when its question appears."""
        command = ["timeout", str(DEADLINE_S), *self.command(f"cd; {script}", "--tty", "--user=ann")]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        with subprocess.Popen(command, env=self.engine.environment, **pipes) as process:
            screen = b""
            for question, reply in replies.items():
                begin = len(screen)
                while question.encode() not in screen[begin:]:
                    more = process.stdout.read(4096)
                    assert more, screen.decode()
                    screen += more
                process.stdin.write(f"{reply}\n".encode())
            screen += process.stdout.read()
        print(text := re.sub(r".*\x1b\[2K|\x1b\[[?\d;]*[a-zA-Z]|\r", "", screen.decode()))
        assert process.returncode == 0
        return text

    def await_health(self) -> None:
        self.sh("until atoll health >/dev/null 2>&1; do sleep 3; done")

    def reboot(self) -> None:
        self.engine.podman("restart", "--time=60", self.name)
        self._await_systemd()

    def destroy(self) -> None:
        """Its disks stay."""
        self.engine.podman("rm", "--force", "--time=0", self.name)


class DebianHosts:
    def __init__(self, engine: Engine) -> None:
        self.engine, self.home = engine, engine.home
        self.messages: list[dict] = []
        path = "--change=ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin"
        engine.podman("import", path, TOOLS / "base.tar", BARE)
        engine.podman("network", "create", "--disable-dns", f"--subnet={NETWORK}.0/24", "home")

    def install(self) -> None:
        """Make the image INSTALLED."""
        first = Server(self, 0, {}, BARE)
        first.sh("cd /clone; umask 077; sudo make install", user="ann")
        self.engine.podman("commit", first.name, INSTALLED)
        first.destroy()

    def pin_bridge_address(self) -> None:
        """A bridge takes the lowest MAC address of its ports, so it changes when a machine comes or goes, and the others
        cannot reach this process until their ARP entries expire. Podman makes the bridge anew for each first machine."""
        bridge = self.engine.podman("network", "inspect", "--format={{.NetworkInterface}}", "home")
        command = [*self.engine.inside, "ip", "link", "set", bridge, "address", "02:00:0a:4d:00:01"]
        subprocess.run(command, env=self.engine.environment, check=True)

    def disk(self, name: str) -> Path:
        """It is mounted only where the engine runs, and is made at its first use."""
        if not (point := self.home / name).exists():
            script = 'mkdir "$0"; mkfs.ext4 -q "$0.img" 1G; mount -o loop "$0.img" "$0"; rm "$0.img"'
            subprocess.run([*self.engine.inside, "sh", "-ec", script, point], check=True, capture_output=True)
        return point

    def seen_here(self, path: Path) -> Path:
        """The way from this process to a path of the engine."""
        return Path(f"/proc/{self.engine.holder}/root{path}")


def disks(label: str, count: int) -> dict[str, str]:
    return {f"disk{number}": f"{label}{number}" for number in range(1, count + 1)}


@contextmanager
def site(home: Path, *, installs: bool = True) -> Iterator[DebianHosts]:
    """The calling thread is on the machines' network, and on no other."""

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            made.messages.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response_only(204)
            self.end_headers()

    with containers.engine(home, builds=False) as engine, HTTPServer(("", 8000), Receiver) as receiver:
        made = DebianHosts(engine)
        if installs:
            made.install()
        threading.Thread(target=receiver.serve_forever).start()
        try:
            yield made
        finally:
            receiver.shutdown()
