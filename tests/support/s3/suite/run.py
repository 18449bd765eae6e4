"""python -m tests.support.s3.suite.run SUITE [-k EXPRESSION] [--expected] [--record] [--code K+M]: run ceph/s3-tests.

SUITE is a checkout of the suite. It runs in `.venv-s3-tests`, which `make s3-tests` creates, against three peers, or with
a code against K+M. Each of the suite's users has its own tenant. The run fails if a test is in no list, fails although it
is expected to pass, or passes although it is listed as not implemented; with a code also if no fragment was stored. With
`--record` the command writes the results to expected.txt and later.txt instead. excluded.txt is written by hand.
"""

import argparse
import configparser
import json
import os
import re
import secrets
import subprocess
import sys
import tempfile
from collections.abc import Container
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

import boto3

from ring.code import Code
from tests import ROOT
from tests.support.cluster.steps import fragments_stored
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.suite.relay import relay

HERE = Path(__file__).parent
PYTHON = ROOT / ".venv-s3-tests" / "bin" / "python"
USERS = {
    "s3 main": "main",
    "s3 alt": "alt",
    "s3 tenant": "s3tenant1",
    "iam": "iam",
    "iam root": "iam-root",
    "iam alt root": "iam-alt",
}
"""Section of the suite's configuration -> the name of its user, and of the user's tenant. Some tests require the name
`s3tenant1`."""
FILES = ("s3tests/functional/test_s3.py", "s3tests/functional/test_headers.py")
WITHOUT_KMS = "not sse-kms"
"""Leaves out the parameters that need a KMS, so that the other runs of their tests count."""
DAY_S, PEERS_DAY_MS = 5, 4250
"""How long a day of lifecycle rules lasts for the suite, and for the peers. The peers' day is shorter, because they round
an expiry up to midnight and the suite does not. A rule of one day must have acted when the suite looks after two of its
days, and a rule of five days must not have acted after four."""
FAILED, PASSED, SKIPPED = "failed", "passed", "skipped"
"""Results. If a test runs several times, the first one in this (alphabetical) order counts."""


class Lists(NamedTuple):
    """The three lists of the suite's tests, by name."""

    expected: set[str]
    later: set[str]
    excluded: dict[str, str]
    """Name -> reason."""

    @staticmethod
    def read() -> Lists:
        excluded = {}
        for line in _lines("excluded.txt"):
            name, _, reason = line.partition(" ")
            assert reason, f"excluded.txt: say why {name} is not run"
            excluded[name] = reason.strip()
        return Lists(set(_lines("expected.txt")), set(_lines("later.txt")), excluded)


def _lines(name: str) -> list[str]:
    path = HERE / name
    lines = path.read_text().splitlines() if path.exists() else []
    return [line.strip() for line in lines if line.strip() and not line.startswith("#")]


def problems(found: dict[str, str], lists: Lists) -> list[str]:
    """Where the results differ from the lists, a sentence each."""
    told = []
    for name, result in sorted(found.items()):
        if result == FAILED and name in lists.expected:
            told.append(f"{name} fails, although it is expected to pass")
        elif result == PASSED and name in lists.later:
            told.append(f"{name} passes; move it from later.txt to expected.txt")
        elif name not in lists.expected and name not in lists.later:
            told.append(f"{name} has {result} and is in no list; add it to expected.txt or later.txt")
    return told


def record(found: dict[str, str], lists: Lists) -> None:
    """Update expected.txt and later.txt from the results. A test that did not run stays in its list."""
    passed = {name for name, result in found.items() if result == PASSED}
    rest = found.keys() - passed
    for file, names in (
        ("expected.txt", lists.expected - rest | passed),
        ("later.txt", lists.later - passed | rest),
    ):
        names -= lists.excluded.keys()
        (HERE / file).write_text("".join(f"{name}\n" for name in sorted(names)))


class Account(NamedTuple):
    """A user of the cluster who has an access key."""

    name: str
    access_key: str
    secret_key: str
    id: str
    """The canonical id of the tenant."""


def make_account(world: ClusterWorld, name: str) -> Account:
    """Create a user, with a tenant of the same name and an access key."""

    def made(path: str, told: dict[str, str]) -> dict[str, str]:
        answer = world.call("POST", path, json.dumps(told).encode())
        assert answer.status == 201, answer
        return dict(answer.json)

    made("/v1/users", {"name": name})
    key = made("/v1/keys", {"user": name})
    client = boto3.client(
        "s3", endpoint_url=world.place(0).s3_url, region_name="us-east-1",
        aws_access_key_id=key["access_key"], aws_secret_access_key=key["secret_key"],
    )  # fmt: skip
    return Account(name, key["access_key"], key["secret_key"], client.list_buckets()["Owner"]["ID"])


def write_configuration(path: Path, world: ClusterWorld, port: int) -> None:
    """Create the suite's users, and write the configuration file that it reads. The suite sends its requests to `port`."""
    config = configparser.RawConfigParser()
    config["DEFAULT"] = {
        "host": "127.0.0.1",
        "port": str(port),
        "is_secure": "False",
        "ssl_verify": "False",
    }
    config["fixtures"] = {"bucket prefix": "suite-{random}-"}
    for section, name in USERS.items():
        account = make_account(world, name)
        config[section] = {
            "display_name": name,
            "user_id": account.id,
            "email": f"{name}@example.com",
            "access_key": account.access_key,
            "secret_key": account.secret_key,
        }
    config["s3 main"]["lc_debug_interval"] = str(DAY_S)
    config["s3 main"]["storage_classes"] = "STANDARD_IA"  # tests of copies run for each pair of classes
    config["s3 tenant"]["tenant"] = USERS["s3 tenant"]
    with path.open("w") as file:
        config.write(file)


def run(suite: Path, configuration: Path, left_out: Container[str], expression: str) -> dict[str, str]:
    """Run the suite without the tests in `left_out`. Returns the result of each test by name."""
    report = configuration.with_suffix(".xml")
    command = [
        str(PYTHON),
        "-m",
        "pytest",
        "-q",
        "--tb=short",
        "-p",
        "no:cacheprovider",
        f"--junitxml={report}",
    ]
    # By name: --deselect leaves out all tests whose names begin alike.
    wanted = [
        f"{file}::{name}"
        for file in FILES
        for name in re.findall(r"^def (test_\w+)", (suite / file).read_text(), re.MULTILINE)
        if name not in left_out
    ]
    command += ["-k", f"({expression}) and {WITHOUT_KMS}" if expression else WITHOUT_KMS, *wanted]
    told = {"S3TEST_CONF": str(configuration), "AWS_EC2_METADATA_DISABLED": "true"}
    subprocess.run(command, cwd=suite, env=os.environ | told, check=False)
    found: dict[str, str] = {}
    for case in ElementTree.parse(report).iter("testcase"):
        kinds = {child.tag for child in case}
        failed = kinds & {"failure", "error"}
        name = case.attrib["name"].partition("[")[0]  # without its parameters
        result = FAILED if failed else SKIPPED if "skipped" in kinds else PASSED
        found[name] = min(result, found.get(name, result))
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description="Run ceph/s3-tests against a cluster.")
    parser.add_argument("suite", type=Path)
    parser.add_argument("-k", default="", help="only tests that match this expression of pytest")
    parser.add_argument("--expected", action="store_true", help="only tests that are expected to pass")
    parser.add_argument(
        "--record", action="store_true", help="update expected.txt and later.txt from the results"
    )
    parser.add_argument("--code", type=Code.parse, help="an erasure code, such as 2+1")
    told = parser.parse_args()
    if not (told.suite / "s3tests").is_dir():
        parser.error(f"{str(told.suite)!r} is not a checkout of ceph/s3-tests")
    lists = Lists.read()
    left_out = lists.excluded.keys() | (lists.later if told.expected else set())
    with tempfile.TemporaryDirectory(prefix="atoll-") as directory:
        place = Path(directory)
        master = place / "master"
        master.write_text(secrets.token_hex(32))  # so all buckets are encrypted
        options = {
            "ATOLL_LIFECYCLE_DAY": f"{PEERS_DAY_MS}ms",
            "ATOLL_UPKEEP_EVERY": "500ms",
            "ATOLL_ENCRYPTION_KEY_FILE": str(master),
        }
        with (
            ClusterWorld(place / "peers", told.code.width if told.code else 3, environment=options) as world,
            relay([one.port for one in world.layout.places]) as port,
        ):
            if told.code:
                world.set_code(str(told.code))
            write_configuration(place / "s3tests.conf", world, port)
            found = run(told.suite.absolute(), place / "s3tests.conf", left_out, told.k)
            fragments = fragments_stored(world)
    if told.record:
        record(found, lists)
        return
    wrong = problems({name: result for name, result in found.items() if result != SKIPPED}, lists)
    print(*wrong, sep="\n")
    print(f"{sum(result == PASSED for result in found.values())} of {len(found)} tests pass")
    if told.code:
        print(f"{fragments} fragments were stored")
    sys.exit(1 if wrong or not found or (told.code and not fragments) else 0)


if __name__ == "__main__":
    main()
