"""A container engine of the tests' own: podman in network, mount and process namespaces that end with it.

The thread that enters it is in its network, so published ports are at 127.0.0.1, and nothing outside can be reached.
"""

import ctypes
import json
import os
import shutil
import subprocess
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from tests import ROOT
from tests.support.waiting import wait_until

TOOLS = ROOT / ".venv-containers"
"""What `make containers` installs."""
IMAGE = "localhost/atoll:latest"
DEADLINE_S = 900
NEW_NETWORK = 0x40000000
SETTINGS = """
[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
log_driver = "k8s-file"
[network]
network_backend = "netavark"
network_config_dir = "{home}/networks"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
"""
STORAGE = '[storage]\ndriver = "overlay"\ngraphroot = "{home}/storage"\nrunroot = "/run/storage"\n'


def program(name: str) -> str:
    """The path of a program from conda-forge. Skips the test if it is missing."""
    path = TOOLS / "programs" / "bin" / name
    if not path.exists():
        pytest.skip(f"{name} is missing; make containers installs it, with micromamba")
    return str(path)


class Engine:
    def __init__(self, home: Path, holder: int) -> None:
        self.home, self.holder = home, holder
        self.inside = ["nsenter", f"--target={holder}", "--net", "--mount", "--pid", "--wd=/"]
        self.environment = {
            "PATH": os.environ["PATH"] + ":/usr/sbin",
            "HOME": str(home),
            "CONTAINERS_CONF": str(home / "containers.conf"),
            "CONTAINERS_STORAGE_CONF": str(home / "storage.conf"),
        }
        (home / "containers.conf").write_text(SETTINGS.format(home=home))
        (home / "storage.conf").write_text(STORAGE.format(home=home))
        (home / "pip.conf").write_text("[global]\nno-index = true\nfind-links = /wheels\n")

    def attempt(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self.inside, "podman", *map(str, words)], env=self.environment, stdin=subprocess.DEVNULL,
            capture_output=True, text=True, timeout=DEADLINE_S,
        )  # fmt: skip

    def podman(self, *words: str | Path) -> str:
        done = self.attempt(*words)
        assert done.returncode == 0, f"podman {words}: {done.stdout}\n{done.stderr}"
        return done.stdout.strip()

    def build(self, tag: str, source: Path) -> None:
        """Build the Dockerfile in `source`. The base image of `make containers` stands in for the one it names."""
        lines = (source / "Dockerfile").read_text().splitlines()
        for base in {line.split()[1] for line in lines if line.startswith("FROM ")}:
            if self.attempt("image", "exists", base).returncode:
                version = base.removeprefix("python:").partition("-")[0]
                path = f"--change=ENV PATH=/opt/python{version}/bin:/usr/sbin:/usr/bin"
                self.podman("import", path, TOOLS / "base.tar", base)
                # Python's official images have no bytecode.
                self.podman(
                    "run", "--name=base", "--network=none", base, "find", "/opt", "-name", "*.pyc", "-delete"
                )
                self.podman("commit", "base", base)
                self.podman("rm", "base")
        self.podman(
            "build", "--format=docker", "--pull-never", "--network=none", f"--tag={tag}",
            f"--volume={TOOLS / 'wheels'}:/wheels:ro", f"--volume={self.home / 'pip.conf'}:/etc/pip.conf:ro", source,
        )  # fmt: skip

    def run(self, name: str, variables: Mapping[str, str], *words: str | Path) -> None:
        told = [f"--env={variable}={value}" for variable, value in variables.items()]
        self.podman("run", "--detach", "--pull=never", f"--name={name}", *told, *words)

    def inspect(self, name: str) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.podman("container", "inspect", name))[0]
        return found

    def address(self, name: str) -> str:
        (network,) = self.inspect(name)["NetworkSettings"]["Networks"].values()
        return str(network["IPAddress"])

    def log(self, name: str) -> str:
        done = self.attempt("logs", name)
        return done.stdout + done.stderr

    def is_healthy(self, name: str) -> bool:
        """Run the container's health check, which without systemd nothing else does."""
        return self.attempt("healthcheck", "run", name).returncode == 0

    def wait_healthy(self, *names: str) -> None:
        def holds(name: str) -> bool:
            assert self.inspect(name)["State"]["Running"], self.log(name)
            return self.is_healthy(name)

        for name in names:
            try:
                wait_until(lambda name=name: holds(name), f"{name} is healthy", 300)
            except AssertionError as problem:
                raise AssertionError("\n".join([str(problem), *map(self.log, names)])) from None

    def stop(self, name: str) -> int:
        """Send the image's signal, and return the exit code; 137 if the container had to be killed."""
        self.podman("stop", "--time=120", name)
        return int(self.inspect(name)["State"]["ExitCode"])

    def clear(self) -> None:
        self.podman("rm", "--all", "--force", "--time=0")
        self.podman("volume", "rm", "--all", "--force")


@contextmanager
def engine(home: Path, *, builds: bool = True) -> Iterator[Engine]:
    """An engine that has the image of this checkout. Skips the test without root or the tools."""
    if not (shutil.which("podman") and (TOOLS / "base.tar").exists()):
        pytest.skip("podman or the base image is missing; make containers installs them")
    apart = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if os.geteuid() != 0 or subprocess.run([*apart, "true"], capture_output=True).returncode:
        pytest.skip("no namespaces here: that needs root")
    script = "ip link set lo up && mount -t tmpfs tmpfs /run && echo && exec catatonit -P"
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, home / "storage", ignore_errors=True)
        outer = stack.enter_context(subprocess.Popen([*apart, "sh", "-c", script], stdout=subprocess.PIPE))
        stack.callback(outer.kill)
        assert outer.stdout is not None and outer.stdout.readline()
        holder = int(Path(f"/proc/{outer.pid}/task/{outer.pid}/children").read_text())
        stack.callback(_enter, stack.enter_context(open("/proc/thread-self/ns/net")).fileno())
        _enter(stack.enter_context(open(f"/proc/{holder}/ns/net")).fileno())
        made = Engine(home, holder)
        stack.callback(made.clear)
        if builds:
            made.build(IMAGE, ROOT)
        yield made


def _enter(network: int) -> None:
    assert ctypes.CDLL(None, use_errno=True).setns(network, NEW_NETWORK) == 0, os.strerror(ctypes.get_errno())


def checkout(commit: str, target: Path) -> Path:
    """Extract an earlier version without its tests. Skips the test if the clone lacks the commit."""
    archive = target.with_suffix(".tar")
    command = ["git", "-C", str(ROOT), "archive", f"--output={archive}", commit, ":!tests"]
    if subprocess.run(command, capture_output=True).returncode:
        pytest.skip("the earlier version is not in this clone; fetch it with: git fetch --unshallow")
    with tarfile.open(archive) as packed:
        packed.extractall(target)
    return target


def s3(url: str, access: str, secret: str, authority: Path | None = None, attempts: int = 1) -> Any:
    return boto3.session.Session().client(
        "s3", endpoint_url=url, aws_access_key_id=access, aws_secret_access_key=secret, region_name="us-east-1",
        verify=str(authority) if authority else None,
        config=Config(retries={"total_max_attempts": attempts}, proxies={}, connect_timeout=5),
    )  # fmt: skip
