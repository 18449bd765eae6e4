"""Goal: a release has one version, only tracked files, and a licence for each dependency. test_dist.py builds one."""

from importlib.metadata import Distribution
from pathlib import Path

import pytest

from atoll import __version__
from deploy.release import CHART, check_version, components, copy_tracked, licences, run
from tests import ROOT


def git(checkout: Path, *words: str) -> None:
    run("env", "GIT_CONFIG_GLOBAL=/dev/null", "git", *words, cwd=checkout)


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    folder = tmp_path / "checkout"
    (folder / CHART).mkdir(parents=True)
    (folder / CHART / "Chart.yaml").write_text((ROOT / CHART / "Chart.yaml").read_text())
    (folder / "file").write_text("")
    git(folder, "init")
    git(folder, "add", ".")
    git(folder, "-c", "user.name=Test", "-c", "user.email=test@localhost", "commit", "--message=First")
    return folder


@pytest.mark.parametrize("field", ["\nversion: ", 'appVersion: "'])
def test_the_chart_must_have_atolls_version(checkout: Path, field: str) -> None:
    check_version(checkout)
    chart = checkout / CHART / "Chart.yaml"
    chart.write_text(chart.read_text().replace(field, f"{field}1"))
    with pytest.raises(SystemExit, match="another version"):
        check_version(checkout)


def test_a_tag_must_have_atolls_version(checkout: Path) -> None:
    git(checkout, "tag", "v0.0.1")
    with pytest.raises(SystemExit, match=r"tagged v0\.0\.1"):
        check_version(checkout)


def test_a_tagged_commit_must_be_unchanged(checkout: Path) -> None:
    git(checkout, "tag", f"v{__version__}")
    check_version(checkout)
    (checkout / "file").write_text("changed")
    with pytest.raises(SystemExit, match="differ from the tag"):
        check_version(checkout)


def test_untracked_and_deleted_files_are_not_shipped(checkout: Path, tmp_path: Path) -> None:
    (checkout / "file").rename(checkout / CHART / "master.key")
    copy_tracked(checkout, tmp_path / "copy")
    assert [path.name for path in (tmp_path / "copy").rglob("*") if path.is_file()] == ["Chart.yaml"]


def test_a_dependency_needs_a_licence(tmp_path: Path) -> None:
    (tmp_path / "METADATA").write_text("Name: silent\nLicense: UNKNOWN\n")
    with pytest.raises(SystemExit, match="silent declares no licence"):
        licences(Distribution.at(tmp_path))


def test_a_licence_is_read_only_from_the_locked_version(tmp_path: Path) -> None:
    (tmp_path / "requirements.txt").write_text("absent==1 ; sys_platform == 'win32' \\\nclick==1.0 \\\n")
    with pytest.raises(SystemExit, match=r"has click==1\.0, but"):
        list(components(tmp_path))
