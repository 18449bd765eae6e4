"""Common S3 command-line clients with their default settings. Each gets the address of one peer."""

import filecmp
import itertools
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.cluster.world import ClusterWorld

CLIENTS = ROOT / ".venv-clients"
"""Where `make clients` installs the large ones: Python packages, and programs of conda-forge."""
PROGRAMS = CLIENTS / "programs" / "bin"
DEADLINE_S = 1800


class Program:
    """A command-line client. `run` raises AssertionError with the output if the command fails."""

    def __init__(self, world: ClusterWorld, home: Path, name: str | Path) -> None:
        self.path = found(name)
        if not self.path:
            pytest.skip(f"{name} is missing; make test-deps or make clients installs it")
        access, secret = world.credentials
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "LC_ALL": "C.UTF-8",
            "AWS_ACCESS_KEY_ID": access,
            "AWS_SECRET_ACCESS_KEY": secret,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        self.trust: tuple[str, ...] = ()

    def run(self, *arguments: str | Path, folder: Path | None = None) -> str:
        done = subprocess.run(
            [self.path, *self.trust, *map(str, arguments)], cwd=folder,
            env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DEADLINE_S,
        )  # fmt: skip
        assert done.returncode == 0, f"{self.path} {arguments}: {done.stdout}\n{done.stderr}"
        return done.stdout


def found(name: str | Path) -> str:
    """The path of a program: that of the test environment, else the system's. "" if there is none."""
    beside = (folder / name for folder in (Path(sys.executable).parent, PROGRAMS))
    return next((str(path) for path in beside if path.exists()), None) or shutil.which(name) or ""


def aws(world: ClusterWorld, home: Path, peer: int = 0) -> Program:
    program = Program(world, home, "aws")
    program.environment["AWS_ENDPOINT_URL"] = world.place(peer).s3_url
    if world.ca_file is not None:
        program.environment["AWS_CA_BUNDLE"] = str(world.ca_file)
    return program


def rclone(world: ClusterWorld, home: Path, peer: int = 0) -> Program:
    program = Program(world, home, "rclone")
    program.environment |= {
        "RCLONE_CONFIG_ATOLL_TYPE": "s3",
        "RCLONE_CONFIG_ATOLL_PROVIDER": "Other",
        "RCLONE_CONFIG_ATOLL_ENV_AUTH": "true",
        "RCLONE_CONFIG_ATOLL_ENDPOINT": world.place(peer).s3_url,
    }
    if world.ca_file is not None:
        program.trust = ("--ca-cert", str(world.ca_file))
    return program


def restic(world: ClusterWorld, home: Path, peer: int = 0) -> Program:
    program = Program(world, home, "restic")
    program.environment |= {
        "RESTIC_PASSWORD": "secret",
        "RESTIC_REPOSITORY": f"s3:{world.place(peer).s3_url}/restic/backups",
    }
    if world.ca_file is not None:
        program.trust = ("--cacert", str(world.ca_file))
    return program


def duplicity(world: ClusterWorld, home: Path, peer: int = 0) -> Program:
    """Each peer's client has its own cache, so a second one must read all from the bucket."""
    program = Program(world, home, "duplicity")
    program.trust = (
        f"--s3-endpoint-url={world.place(peer).s3_url}", f"--archive-dir={home}/duplicity-{peer}", "--no-encryption",
    )  # fmt: skip
    if world.ca_file is not None:
        program.environment["AWS_CA_BUNDLE"] = str(world.ca_file)
    return program


def s3cmd(world: ClusterWorld, home: Path, peer: int = 0) -> Program:
    program = Program(world, home, "s3cmd")
    host = world.place(peer).s3_url.partition("//")[2]
    program.trust = (f"--host={host}", f"--host-bucket={host}")
    if world.ca_file is None:
        program.trust += ("--no-ssl",)
    else:
        program.trust += (f"--ca-certs={world.ca_file}",)
    return program


def mc(world: ClusterWorld, home: Path, peer: int = 0, *options: str) -> Program:
    """MinIO's client, whose only alias `atoll` is this peer. `options` go to `mc alias set`."""
    program, folder = Program(world, home, PROGRAMS / "mc"), home / f"mc-{peer}"
    folder.mkdir()
    (folder / "config.json").write_text('{"version": "10", "aliases": {}}')  # without the public hosts
    program.environment |= {"MC_CONFIG_DIR": str(folder), "MC_UPDATE": "off"}
    if world.ca_file is not None:
        program.environment["SSL_CERT_FILE"] = str(world.ca_file)
    program.run("alias", "set", *options, "--", "atoll", world.place(peer).s3_url, *world.credentials)
    return program


def files_in(root: Path) -> list[Path]:
    """The relative paths of all files in a tree."""
    return sorted(path.relative_to(root) for path in root.rglob("*") if path.is_file())


def same(one: Path, other: Path) -> bool:
    """Whether two trees have the same files with the same bytes."""
    names = files_in(one)
    return names == files_in(other) and all(
        filecmp.cmp(one / name, other / name, shallow=False) for name in names
    )


def while_peers_die[T](world: ClusterWorld, work: Callable[[], T]) -> T:
    """Run `work` and return its result. Meanwhile kill and restart one peer after the other, except the first, whose address
    the clients have."""
    victims = itertools.cycle(range(1, world.layout.peers))
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(work)
        while not result.done():
            victim = next(victims)
            world.kill(victim)
            world.restart(victim)
        return result.result()
