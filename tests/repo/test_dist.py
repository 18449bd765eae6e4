"""Goal: the files of a release are complete, and the wheel works outside the checkout, beside other software.

`make dist` names the folder that it built in TEST_DIST. Without that, these tests build one.
"""

import email
import json
import os
import random
import re
import subprocess
import sys
import tarfile
import tomllib
from contextlib import suppress
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen
from zipfile import ZipFile

import pytest
import yaml
from packaging.requirements import Requirement

from atoll import __version__
from deploy.release import PROGRAMS, build
from peer.gateway.console.pages import pages
from tests import ROOT
from tests.support.console.photos import photo
from tests.support.deploy.neighbours import (
    LAYOUTS,
    NAMES,
    TWINS,
    check_own_modules,
    check_testing_page,
    environment,
    run,
    write,
)
from tests.support.ports import free_base
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.outside,
    pytest.mark.skipif(not PROGRAMS.exists(), reason="Helm and actionlint come with: make dist"),
]
STEM = f"atoll-{__version__}"
WHEEL = f"{STEM}-py3-none-any.whl"
UV = (sys.executable, "-m", "uv")
RING = "ring==0.10.1"


@pytest.fixture(scope="module")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if built := os.environ.get("TEST_DIST"):
        return Path(built).resolve()
    build(folder := tmp_path_factory.mktemp("release") / "dist")
    return folder


def install(folder: Path, *packages: str | Path) -> Path:
    """Return the Python of a new environment. It gets only the dependencies that are declared, in their locked versions."""
    run(folder, *UV, "venv", "--python", sys.executable, "venv")
    python = folder / "venv/bin/python"
    run(folder, *UV, "pip", "install", "--python", python, "-c", ROOT / "requirements.txt", *packages)
    return python


@pytest.fixture(scope="module")
def python(dist: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return install(tmp_path_factory.mktemp("installed"), dist / WHEEL)


def tracked(*folders: str) -> set[str]:
    names = run(ROOT, "git", "ls-files", "-z", *folders).split("\0")
    return {name for name in names if (ROOT / name).is_file()}


def fetch(url: str) -> bytes:
    try:
        with urlopen(url, timeout=120) as answer:
            return answer.read()
    except HTTPError as error:
        error.close()  # it holds the connection
        raise


def test_every_file_has_the_version_and_a_checksum(dist: Path) -> None:
    files = {WHEEL, f"{STEM}.tar.gz", f"{STEM}.tgz", f"{STEM}.cdx.json"}
    assert {file.name for file in dist.iterdir()} == files | {"SHA256SUMS"}
    checked = run(dist, "sha256sum", "--check", "--strict", "SHA256SUMS").splitlines()
    assert {line.partition(":")[0] for line in checked} == files
    chart = yaml.safe_load(run(dist, PROGRAMS / "helm", "show", "chart", f"{STEM}.tgz"))
    with ZipFile(dist / WHEEL) as wheel:
        metadata = email.message_from_bytes(wheel.read(f"{STEM}.dist-info/METADATA"))
    assert chart["version"] == chart["appVersion"] == metadata["Version"] == __version__


def test_the_source_archive_has_the_files_of_the_repository(dist: Path) -> None:
    with tarfile.open(dist / f"{STEM}.tar.gz") as archive:
        names = {file.name.removeprefix(f"{STEM}/") for file in archive if file.isfile()}
        assert archive.getmember(f"{STEM}/.ci/run").mode & 0o100
    assert names == tracked() | {"PKG-INFO"}


def test_the_wheel_has_the_packages_without_tests_and_build_files(dist: Path) -> None:
    unneeded = re.compile(r"\.test\.js$|/deno\.json$|/vendor/(?!\w+\.js$)")
    with ZipFile(dist / WHEEL) as wheel:
        names = {name for name in wheel.namelist() if not name.startswith(f"{STEM}.dist-info/")}
        assert wheel.read(f"{STEM}.dist-info/licenses/LICENSE")
    private = {f"atoll/_server/{name}" for name in tracked(*NAMES) if not unneeded.search(name)}
    assert names == tracked("atoll") | private


def test_all_that_is_installed_with_the_wheel_is_listed_with_a_licence(dist: Path, python: Path) -> None:
    document = json.loads((dist / f"{STEM}.cdx.json").read_text())
    listed = {entry["name"]: entry for entry in [*document["components"], document["metadata"]["component"]]}
    for package in json.loads(run(dist, *UV, "pip", "list", "--python", python, "--format=json")):
        assert listed[package["name"]]["version"] == package["version"]
    assert all(entry["licenses"] for entry in document["components"])
    media = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]["media"]
    assert {listed[Requirement(line).name]["scope"] for line in media} == {"optional"}
    assert listed["@noble/curves"]["licenses"] == [{"expression": "MIT"}]


@pytest.mark.parametrize("source", ["wheel", "archive", "git"])
def test_every_way_to_install_adds_only_atoll(dist: Path, tmp_path: Path, source: str) -> None:
    """Goal: the command, the client and `atoll.testing` work beside a program's modules, and beside PyPI's `ring`."""
    sources = {"wheel": dist / WHEEL, "archive": dist / f"{STEM}.tar.gz", "git": f"git+{ROOT.as_uri()}"}
    python = install(tmp_path, sources[source], "pytest")
    shown = run(tmp_path, *UV, "pip", "show", "--files", "--python", python, "atoll").partition("Files:")[2]
    assert {name.split("/")[0] for name in shown.split()} == {"..", "atoll", f"{STEM}.dist-info"}
    for layout in LAYOUTS:
        check_own_modules(python, tmp_path / layout, layout)
        assert "Usage: atoll ring" in run(tmp_path / layout, python, "-m", "atoll", "ring", "--help")
    run(tmp_path, *UV, "pip", "install", "--python", python, RING)
    run(tmp_path, python, "-c", "from atoll import Client; from ring import lru")
    check_testing_page(python, tmp_path / "project")


@pytest.mark.parametrize("with_init", [False, True])
@pytest.mark.parametrize("start", ["serve data", "dev --plain --peers 1 --replicas 1 --data data"])
def test_the_wheel_stores_a_file_and_serves_the_page(
    python: Path, tmp_path: Path, start: str, with_init: bool
) -> None:
    """It does so in a program's folder, which is also on PYTHONPATH. A child process makes the preview."""
    packages = [f"{name}.__init__" for name in NAMES if with_init]
    write(tmp_path, *TWINS, "atoll.errors", *packages, text="raise SystemExit('not of Atoll')")
    (tmp_path / "data").mkdir()
    port, atoll = free_base(2), python.with_name("atoll")
    api = f"http://127.0.0.1:{port + 1}"
    server = subprocess.Popen(
        [atoll, *start.split(), "--port", str(port)],
        cwd=tmp_path,
        env=environment(tmp_path) | {"PYTHONPATH": str(tmp_path)},
        stdin=subprocess.DEVNULL,
    )

    def ready() -> bool:
        assert server.poll() is None
        with suppress(OSError):
            fetch(f"{api}/ready")
            return any(tmp_path.rglob("root.json"))
        return False

    try:
        wait_until(ready, "the server is ready")
        access = ("--endpoint", api, "--credentials-file", next(tmp_path.rglob("root.json")))
        content = photo(40, 30) + random.randbytes(5 << 20)
        (tmp_path / "a.jpg").write_bytes(content)
        run(tmp_path, atoll, "mb", "trial", *access)
        run(tmp_path, atoll, "put", "a.jpg", "trial/a.jpg", *access)
        run(tmp_path, python, "-m", "atoll", "get", "trial/a.jpg", "back", *access)
        assert (tmp_path / "back").read_bytes() == content
        link = run(tmp_path, atoll, "share", "trial", *access).split()[0]
        assert 0 < len(fetch(f"{link}/a.jpg?preview=large")) < len(content)
        for path, file in {"/": pages().front, **pages().assets}.items():
            assert fetch(api + path) == file.content, path
    finally:
        server.terminate()
        try:
            server.wait(120)
        finally:
            server.kill()
    assert server.returncode == 0


def test_the_workflow_passes_actionlint_and_calls_targets_that_exist() -> None:
    workflow = ROOT / ".github/workflows/ci.yaml"
    run(ROOT, PROGRAMS / "actionlint", "-shellcheck", PROGRAMS / "shellcheck", workflow)
    targets = " ".join(re.findall(r"run: make ([a-z -]+)", workflow.read_text())).split()
    assert {"dist", "test-soak"} <= set(targets)
    run(ROOT, "make", "--dry-run", *targets)


def test_the_wheel_serves_the_tests_of_another_project_under_xdist(dist: Path, tmp_path: Path) -> None:
    python = install(tmp_path, dist / WHEEL, "pytest-xdist")
    check_testing_page(python, tmp_path / "project", "-p", "xdist", "-n", "2")
