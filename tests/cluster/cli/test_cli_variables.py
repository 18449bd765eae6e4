"""Commands refuse a variable that is a near miss of one of their options, and accept all that Atoll itself uses."""

import re
from pathlib import Path

import click
import pytest

from tests import ROOT
from tests.support.api.fake_api import FakeCluster
from tests.support.cli.option_world import commands
from tests.support.cli.runner import Atoll
from tools.cli.root import load
from tools.clikit.config_file import SERVERS
from tools.clikit.variables import LOOKALIKES, refuse_near_misses, variables_of

COMMANDS = dict(commands())
CLIENTS = {name: command for name, command in COMMANDS.items() if name not in SERVERS}


@pytest.fixture
def atoll(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    return Atoll(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    "variable",
    ["ATOLL_DRYRUN", "ATOLL_DRY_RUM", "ATOLL_DRY-RUN", "atoll_dry_run", "ATOLL_DRY", "ATOLL_SYNC_DRY_RUN"],
)
def test_a_misspelt_dry_run_deletes_nothing(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    Path("site").mkdir()
    for name in ("a", "b"):
        Path("site", name).write_text(name)
    with FakeCluster() as cluster:
        atoll.use(cluster)
        assert atoll("mb", "demo").code == atoll("sync", "site", "s3://demo").code == 0
        Path("site/b").unlink()
        monkeypatch.setenv(variable, "1")
        ran = atoll("sync", "site", "s3://demo", "--delete", "--yes")
        assert atoll("ls", "demo", "-o", "name").lines == ["a", "b"]
        assert ran.code == 2 and f"{variable} is not read; did you mean ATOLL_DRY_RUN?" in ran.err
        assert atoll("sync", "--help").code == 0
        assert atoll("sync", "site", "s3://demo", "--delete", "--dry-run").code == 0


@pytest.mark.parametrize(
    ("variable", "line", "said"),
    [
        ("ATOLL_EXCLUDES", "sync a s3://demo", "ATOLL_EXCLUDE?"),
        ("ATOLL_EXCLUDE_PATTERN", "sync a s3://demo", "ATOLL_EXCLUDE?"),
        ("ATOLL_PROFIL", "rm demo/a", "ATOLL_PROFILE?"),
        ("ATOLL_TENENT", "policy set staff a.json", "ATOLL_TENANT?"),
        ("ATOLL_SUSPEND", "bucket versioning demo", "ATOLL_ENABLE, with the opposite value?"),
        ("ATOLL_DRYRUN", "setup", "ATOLL_DRY_RUN?"),
    ],
)
def test_the_refusal_names_the_right_variable_and_no_value(
    atoll: Atoll, monkeypatch: pytest.MonkeyPatch, variable: str, line: str, said: str
) -> None:
    monkeypatch.setattr("tools.setup.command.check_files", lambda *_: pytest.fail("setup has begun"))
    monkeypatch.setenv(variable, "hush")
    ran = atoll(*line.split())
    assert ran.code == 2 and f"did you mean {said}" in ran.err and "hush" not in ran.err


def test_a_script_may_pass_its_own_variable_to_a_flag(atoll: Atoll, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ATOLL_PROFILES", "fake")
    with FakeCluster() as cluster:
        atoll.use(cluster)
        assert atoll("ls").code == 2
        assert atoll("ls", "--profile", "fake").code == atoll("--profile", "fake", "ls").code == 0


def test_every_command_refuses_each_of_its_variables_with_a_slip() -> None:
    for command in CLIENTS.values():
        own = set(variables_of(command).values())
        slips = {f"ATOLL_{name[6:].replace('_', '')}" for name in own} | {f"{name}X" for name in own}
        slips -= own | LOOKALIKES
        with pytest.raises(click.UsageError) as refused:
            refuse_near_misses(command, dict.fromkeys(slips, "1"), ())
        assert set(re.findall(r"(\w+) is not read", refused.value.message)) == slips


def test_no_command_refuses_a_variable_of_another_command_or_of_a_deployment() -> None:
    """If this fails for a new option, add the variables that it names to LOOKALIKES."""
    patterns = (
        "README.md",
        "docs/**/*.md",
        "compose*.yaml",
        "*erfile",
        "deploy/helm/**/*.yaml",
        "tools/setup/*.service",
    )
    sources = ("atoll/**/*.py", "tools/container/*.py", "tools/dev/*.py", "peer/runtime/*.py")
    text = "".join(file.read_text() for pattern in (*patterns, *sources) for file in ROOT.glob(pattern))
    used = set(re.findall(r"\bATOLL_\w*[A-Z]\b", text)) - {
        "ATOLL_DRYRUN"
    }  # the manual's example of a mistake
    used |= {variable for command in COMMANDS.values() for variable in variables_of(command).values()}
    of_scripts = {
        "ATOLL_ENDPOINT_URL",
        "ATOLL_ACCESS_KEY_ID",
        "ATOLL_BUCKET",
        "ATOLL_URL",
        "ATOLL_KEY",
        "ATOLL_SECRET",
        "ATOLL_REMOTE",
        "DRYRUN",
        "AWS_PROFILE",
    }
    of_kubernetes = {"ATOLL_SERVICE_HOST", "ATOLL_DRY_SERVICE_PORT", "ATOLL_PORT_7400_TCP"}
    environment = dict.fromkeys(used | of_scripts | of_kubernetes, "1") | {"ATOLL_DRYRUN": ""}
    for command in CLIENTS.values():
        refuse_near_misses(command, environment, ())


def test_the_check_imports_no_other_command(atoll: Atoll, monkeypatch: pytest.MonkeyPatch) -> None:
    loaded = set()
    monkeypatch.setattr("tools.cli.root.load", lambda name, target: loaded.add(name) or load(name, target))
    monkeypatch.setenv("ATOLL_ROOT_ACCESS_KEY", "admin")
    monkeypatch.setenv("ATOLL_PROFIL", "a")
    assert "ATOLL_PROFIL is not read" in atoll("ls").err and loaded == {"ls"}
