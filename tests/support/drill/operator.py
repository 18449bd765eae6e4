"""An operator who does exactly what the steps of advice say (ADVICE-1), as far as the hardware allows."""

import shlex
import signal
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.drill.rig import DISK_BYTES, DrillRig, Host
from tests.support.drill.trials import Trials, insist


class Impossible(Exception):
    """The hardware does not allow a step, or it is as the step wants it already."""


def need(condition: object) -> None:
    if not condition:
        raise Impossible


class Operator:
    """Has a method for each `Action`."""

    def __init__(self, rig: DrillRig, trials: Trials) -> None:
        self.rig, self.trials = rig, trials
        self.has_restored = False

    def follow(self, steps: list) -> bool:
        """Do the first alternative of which anything is possible. Returns whether there is one."""
        has_acted = False
        for step in steps:
            if "otherwise" in step and has_acted:
                break
            try:
                getattr(self, step["do"])(step)
            except Impossible:
                continue
            self.rig.say(f"did: {step}")
            has_acted = True
        return has_acted

    def without_status(self) -> list:
        """The steps of a person to whom no machine answers, and who has only the logs."""
        steps = []
        for host in self.rig.hosts:
            at = {"machine": host.name}
            steps += [{"do": do, "path": str(path), **at} for path in host.disks for do in ("free", "revive")]
            steps += [{"do": do, **at} for do in ("connect", "renew", "start")]
            worn = [path for path in host.disks if self.rig.disks[path].ailment == "read-only"]
            if worn and "cp -a" in host.log:
                return [{"do": "clone", "path": str(worn[0]), **at}, {"do": "start", **at}]
        if self.rig.destroyed < self.rig.shape.machines * self.rig.shape.disks:
            return steps
        assert all(host.is_lost or "backup restore" in host.log for host in self.rig.hosts), (
            "the log has no way on"
        )
        return [{"do": "restore"}]

    def _host(self, step) -> Host:
        need(not (host := self.rig.named(step["machine"])).is_lost)
        return host

    def _path(self, step) -> Path:
        if "backup" in step:
            return self.rig.target
        assert Path(step["path"]).parent == self._host(step).place, f"no such disk on that machine: {step}"
        return Path(step["path"])

    def _risk(self, step) -> None:
        spared = self.rig.shape.machines * self.rig.shape.disks > 1 and not self.rig.is_meddled
        assert self.rig.destroyed > spared, f"this risks data, although other advice would do: {step}"
        self.trials.files = dict(self.trials.backed_up)

    def wait(self, step) -> None:
        pass

    def run(self, step, on: Host | None = None) -> None:
        program, *words = shlex.split(step["command"])
        if program != "atoll":
            subprocess.run(step["command"], shell=True, check=True)
            return
        if words[:2] == ["node", "remove"]:
            words += ["--confirm", words[2]]
        elif words[0] in ("node", "ring") or words[:2] in (["backup", "add"], ["backup", "remove"]):
            words += ["--yes"]
        blanks = {"TARGET": self.rig.source[1], "FILE": self.rig.source[3]}
        done = self.rig.atoll(*(blanks.get(word, word) for word in words), on=on)
        assert done.returncode == 0, f"the advised command fails: {done.stdout}"

    # --- machines

    def start(self, step) -> None:
        """With its disks mounted. An empty replacement is none of them."""
        rig, host = self.rig, self._host(step)
        its = [path for path in host.disks if rig.disks[path].ailment or (path / "peer.json").exists()]
        usable = [path for path in its if not rig.disks[path].broken]
        away = [path for path in usable if rig.disks[path].ailment not in ("", "full")]
        need(usable and (away == usable or not host.running))
        rig.stop(host)
        for path in away:
            rig.remount(path)
        rig.start(host)

    def start_empty(self, step) -> None:
        host = self.rig.named(step["machine"])
        need(all(self.rig.disks[path].broken or not (path / "peer.json").exists() for path in host.disks))
        self.rig.renew(host)
        self.rig.start(host)

    def restart(self, step) -> None:
        self.rig.restart(self._host(step))

    def connect(self, step) -> None:
        if (host := self._host(step)).link_fault == "connect":
            self.rig.repair_link(host)
            return
        need(not host.is_connected)
        self.rig.network.restore(host.index)
        host.is_connected = True

    check_line = connect

    def check_mtu(self, step) -> None:
        need((host := self._host(step)).link_fault == "check_mtu")
        self.rig.repair_link(host)

    def give_key(self, step) -> None:
        need(not (host := self._host(step)).has_key)
        host.has_key = True
        self.rig.restart(host)

    def renew(self, step) -> None:
        need((host := self._host(step)).is_expired)
        self.rig.certify(host)
        host.is_expired = False
        if host.running:
            host.signal(signal.SIGHUP)

    def add_machine(self, step) -> None:
        words, host = shlex.split(step["command"]), self.rig.new_host()
        assert "--tls-cert" in words if self.rig.authority else "auto" in words
        host.join = words[words.index("--join") :][:2]
        self.rig.start(host)

    # --- disks

    def mount(self, step) -> None:
        need(self.rig.disks[self._path(step)].unmounted)
        self.remount(step)

    def remount(self, step) -> None:
        disk = self.rig.disks[path := self._path(step)]
        need(disk.ailment and not disk.broken)
        self.rig.remount(path)

    def revive(self, step) -> None:
        disk = self.rig.disks[self._path(step)]
        need(disk.ailment and not disk.broken)
        with self.rig.stopped(self._host(step)):
            self.remount(step)

    def clone(self, step) -> None:
        need(self.rig.disks[path := self._path(step)].ailment == "read-only")
        with self.rig.stopped(self._host(step)), TemporaryDirectory(dir=self.rig.home) as between:
            subprocess.run(["cp", "-a", f"{path}/.", between], check=True)
            self.replace(step)
            subprocess.run(["cp", "-a", f"{between}/.", path], check=True)
            subprocess.run(["sync", "-f", path], check=True)

    def replace(self, step) -> None:
        self.rig.replace(self._path(step), step.get("bytes", DISK_BYTES))

    def drop(self, step) -> None:
        with self.rig.stopped(host := self._host(step)):
            host.disks.remove(self._path(step))

    def free(self, step) -> None:
        """Only of other programs' files."""
        need("path" in step or "backup" in step)
        need((disk := self.rig.disks[path := self._path(step)]).ailment == "full")
        (path / "foreign").unlink()
        disk.ailment = ""

    def raise_capacity(self, step) -> None:
        raise AssertionError("no machine of the drill has a --capacity")

    def delete(self, step) -> None:
        """All files are to be kept."""
        raise Impossible

    def add_disks(self, step) -> None:
        with self.rig.stopped(host := self._host(step)):
            for _ in range(step.get("count", 1)):
                self.rig.new_disk(self.rig.new_path(host), step.get("bytes", DISK_BYTES))

    def add_backup(self, step) -> None:
        """Only where it is the sole advice: the drill's target never breaks."""
        rig, name = self.rig, f"{step['backup']}-new"
        need("otherwise" not in step and rig.reachable)
        rig.replace(rig.target, DISK_BYTES)
        (folder := rig.target / "atoll").mkdir()
        target = f"--to {rig.reachable[0].name}:{folder} --encrypt-to {rig.identity.to_public()}"
        for command in (f"add {name} kept {target}", f"status {name} --wait", f"remove {step['backup']}"):
            self.run({"command": f"atoll backup {command}"})

    # --- the worst day

    def recover(self, step) -> None:
        """A disk of a mirror that vanished while Atoll was stopped may have run alone. Then nothing else helps, and
        nothing may be lost."""
        if not (self.rig.shape[:2] == (1, 2) and self.rig.destroyed == 1):
            self._risk(step)
        with self.rig.stopped(host := self._host(step)):
            self.run(step, on=host)

    def restore(self, step) -> None:
        self._risk(step)
        rig = self.rig
        for host in rig.hosts:
            rig.renew(host)
        rig.remount(rig.target)
        rig.found(rig.hosts)
        assert rig.atoll("backup", "restore", *rig.source).returncode == 0
        insist(self.trials.unreadable)
        self.has_restored = True
