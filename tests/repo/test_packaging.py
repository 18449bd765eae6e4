"""Image, compose files, systemd unit and Helm chart, checked without other programs: their commands and options
exist. tests/cluster/containers and tests/cluster/deploy run them."""

import fnmatch
import importlib.util
import json
import re
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from peer.runtime.option import parse_time
from peer.runtime.settings import DEFAULT_PORT, PeerConfig
from tests import ROOT
from tests.support.documents import every_option
from tools.apply.wishes import KINDS
from tools.cli.root import cli
from tools.clikit.exits import USAGE

UNIT = ROOT / "deploy" / "systemd" / "atoll.service"
PEERS = ("peer-1", "peer-2", "peer-3")
DRAIN_S = PeerConfig(data=Path("anywhere")).drain_s


def compose(name: str = "compose.yaml") -> dict[str, Any]:
    told = yaml.safe_load((ROOT / name).read_text())
    assert isinstance(told, dict)
    return told


def printed_config(environment: dict[str, str], data: Path) -> dict[str, Any]:
    """The configuration that a peer prints for this environment, by option."""
    variables = {name: str(value) for name, value in environment.items()}
    ran = CliRunner().invoke(
        cli, ["peer", "--data", str(data), "--print-config", "-o", "jsonl"], env=variables
    )
    assert ran.exit_code == 0, ran.output
    return {row["option"]: row["value"] for row in map(json.loads, ran.stdout.splitlines())}


def is_option(variable: str) -> bool:
    option = "--" + variable.removeprefix("ATOLL_").lower().replace("_", "-")
    secrets = ("ATOLL_ROOT_SECRET_KEY", "ATOLL_ENCRYPTION_KEY")  # never arguments
    return option in every_option() or variable in secrets


# --- compose


def test_every_compose_variable_is_an_option_of_a_command() -> None:
    """Goal: every ATOLL_ variable in the compose files is an option of some command, so that a misspelt one is noticed."""
    for name in ("compose.yaml", "compose.dev.yaml"):
        for service in compose(name)["services"].values():
            for variable in service.get("environment", {}):
                assert is_option(variable), f"{name}: {variable}"


@pytest.mark.parametrize("name", PEERS)
def test_compose_services_all_serve_under_their_names_with_tls(name: str, tmp_path: Path) -> None:
    """Goal: each service runs the same line with the same list, under its own name and with TLS, on the volumes of the
    released file. compose.dev.yaml adds the log level."""
    service = compose()["services"][name]
    assert service["command"] == ["serve"] and service["hostname"] == name
    assert service["volumes"] == [f"{name}:/var/lib/atoll", "secrets:/secrets"]
    assert service["restart"] == "on-failure", "who was removed from the ring ends with 0, and stays out"
    variables = {variable: value for variable, value in service["environment"].items() if value is not None}
    assert service["environment"]["ATOLL_ENCRYPTION_KEY"] is None, "only the user makes a master key"
    assert variables.pop("ATOLL_JOIN").split(",") == list(PEERS)
    told = printed_config(variables, tmp_path)
    assert (told["found"], told["name"], told["advertise"]) == (False, name, name)
    assert (told["host"], told["tls"], told["insecure"]) == ("0.0.0.0", "auto", False)
    debugged = compose("compose.dev.yaml")["services"][name]["environment"]
    assert printed_config(variables | debugged, tmp_path)["log_level"] == "debug"


def test_one_service_of_compose_builds_the_image_and_none_pulls_it() -> None:
    told = compose()
    assert (told["name"], set(told["volumes"]), tuple(told["services"])) == (
        "atoll",
        {"secrets", *PEERS},
        PEERS,
    )
    assert [one.get("build") for one in told["services"].values()] == [".", None, None]
    assert {(one["image"], one["pull_policy"]) for one in told["services"].values()} == {("atoll", "never")}


def test_containers_have_health_checks_no_extra_rights_and_loopback_ports() -> None:
    """Goal: health checks are valid commands, containers get enough time to stop, have no extra rights, and publish ports on
    loopback only."""
    ports = []
    for name, service in compose()["services"].items():
        assert service["read_only"] and service["cap_drop"] == ["ALL"]
        assert service["security_opt"] == ["no-new-privileges:true"]
        if name in PEERS:
            check = service["healthcheck"]["test"]
            assert check == ["CMD", "python", "-m", "tools.container.serving"]
            assert parse_time(service["stop_grace_period"]) > DRAIN_S + 10
            ports += service["ports"]
    assert len(set(ports)) == 6 and all(port.startswith("127.0.0.1:") for port in ports)
    assert {int(port.split(":")[2]) for port in ports} == {DEFAULT_PORT, DEFAULT_PORT + 1}


def test_the_manual_gives_a_container_enough_time_to_stop() -> None:
    commands = re.findall(
        r"^docker run --detach.*", (ROOT / "docs" / "containers.md").read_text(), re.MULTILINE
    )
    timeouts = re.findall(r"--stop-timeout (\d+)", "\n".join(commands))
    assert len(timeouts) == len(commands) > 0 and min(map(int, timeouts)) > DRAIN_S + 10


def test_the_workflows_use_no_action_that_needs_node_20() -> None:
    first_with_node_24 = {
        "actions/checkout": 5,
        "actions/upload-artifact": 6,
        "mamba-org/setup-micromamba": 3,
    }
    for workflow in (ROOT / ".github" / "workflows").iterdir():
        for action, major in re.findall(r"uses: (\S+)@v?(\d+)", workflow.read_text()):
            assert int(major) >= first_with_node_24[action], action


# --- image


def instructions() -> list[tuple[str, str]]:
    """The instructions of the Dockerfile, as (name, arguments)."""
    text = "\n".join(
        line for line in (ROOT / "Dockerfile").read_text().splitlines() if not line.startswith("#")
    )
    lines = text.replace("\\\n", " ").splitlines()
    return [(line.split()[0], " ".join(line.split()[1:])) for line in lines if line.strip()]


def values(name: str) -> list[str]:
    return [value for instruction, value in instructions() if instruction == name]


def test_the_dockerfile_copies_everything_that_the_project_installs() -> None:
    """Goal: the Dockerfile copies everything that the project installs, all of it exists, and .dockerignore excludes none of
    it."""
    sources = {
        word.rstrip("/") for value in values("COPY") if "--from" not in value for word in value.split()[:-1]
    }
    assert all((ROOT / source).exists() for source in sources)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    packages = set(project["tool"]["hatch"]["build"]["targets"]["wheel"]["only-include"])
    about = {project["project"]["readme"], *project["project"]["license-files"]}
    assert sources == packages | {"pyproject.toml", "requirements.txt", "requirements-media.txt"} | about
    ignore = [line for line in (ROOT / ".dockerignore").read_text().splitlines() if line[:1] not in ("#", "")]
    assert ignore[0] == "*" and {line[1:] for line in ignore if line.startswith("!")} == sources
    for package in packages:  # data files too
        kept = [path.relative_to(ROOT) for path in (ROOT / package).rglob("*") if path.is_file()]
        dropped = [line for line in ignore[1:] if not line.startswith("!")]
        for path in kept:
            hidden = any(fnmatch.fnmatch(str(path), f"*{line.removeprefix('**')}*") for line in dropped)
            assert not hidden or "__pycache__" in path.parts, path


def test_the_image_serves_as_a_non_root_user() -> None:
    """Goal: the image's commands and variables are valid, its user is numeric and not root, and its base images have fixed
    versions. No variable overrides what a volume remembers."""
    assert (values("ENTRYPOINT"), values("CMD")) == (['["atoll"]'], ['["serve"]'])
    *python, module = json.loads(values("HEALTHCHECK")[0].partition("CMD ")[2])
    assert python == ["python", "-m"] and importlib.util.find_spec(module)
    variables = set(re.findall(r"(ATOLL_\w+)=", values("ENV")[0]))
    assert variables == {"ATOLL_IN_CONTAINER", "ATOLL_DATA", "ATOLL_ENDPOINT"}
    user, _, group = values("USER")[-1].partition(":")
    assert int(user) > 0 and int(group) > 0 and f"--uid {user} " in " ".join(values("RUN"))
    assert all(re.fullmatch(r"python:3\.\d+-slim-\w+( AS build)?", image) for image in values("FROM"))
    assert not values("ADD") and "--no-cache-dir" in " ".join(values("RUN"))
    ports = {int(port.split("/")[0]) for port in values("EXPOSE")[0].split()}
    assert ports == {DEFAULT_PORT, DEFAULT_PORT + 1, DEFAULT_PORT + 2}


# --- systemd


def settings() -> dict[str, list[str]]:
    """The values of each setting of the unit, in order."""
    found: dict[str, list[str]] = {}
    for line in UNIT.read_text().splitlines():
        name, equals, value = line.partition("=")
        if equals and not line.startswith("#"):
            found.setdefault(name, []).append(value)
    return found


def test_the_unit_serves_the_disks_of_its_config_file() -> None:
    """Goal: the unit's command and the example of its file are valid. systemd waits until the machine reports that it is
    ready, signals only the supervisor, gives it time to stop, and does not restart it after errors that a restart cannot
    solve."""
    told = settings()
    assert told["ExecStart"] == ["/opt/atoll/bin/atoll serve"]
    example = UNIT.with_name("atoll.toml")
    assert told["Environment"] == [f"ATOLL_CONFIG=/etc/atoll/{example.name}"]
    options = tomllib.loads(re.sub(r"(?m)^# (?=[a-z-]+ = )", "", example.read_text()))["serve"]
    assert len(options) > 1 and all(is_option(name) for name in options)
    (data,) = options["data"]
    assert f"-{data}" in told["ReadWritePaths"][0].split() and told["RequiresMountsFor"] == [data]
    assert told["KillMode"] == ["mixed"] and told["ExecReload"] == ["/bin/kill -HUP $MAINPID"]
    assert told["Type"] == ["notify"] and int(told["WatchdogSec"][0]) >= 30
    assert int(told["TimeoutStopSec"][0]) > DRAIN_S + 10
    assert told["Restart"] == ["on-failure"], "who was removed from the ring ends with 0, and stays out"
    assert {USAGE, 70} == {int(code) for code in told["RestartPreventExitStatus"][0].split()}


# --- Helm

CHART = ROOT / "deploy" / "helm" / "atoll"


def test_the_chart_has_every_table_of_apply_and_knows_its_secret() -> None:
    helpers = (CHART / "templates" / "_helpers.tpl").read_text()
    tables = yaml.safe_load(helpers.partition('define "atoll.tables" -}}')[2].partition("{{")[0])
    assert tables == {
        name: "".join(key.removesuffix("-env") for key in kind.others if key.endswith("-env"))
        for name, kind in KINDS.items()
    }
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    schema = json.loads((CHART / "values.schema.json").read_text())
    assert KINDS.keys() <= values.keys() <= schema["properties"].keys()
