"""Goal: the examples in docs/reference/ work as they are written, and print what the pages show."""

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from atoll import Client
from tests import ROOT
from tests.support.cluster.world import ClusterWorld
from tests.support.documents import fences
from tests.support.reference_examples import EXAMPLES, FAILURE, SETUP

ADDRESS = "http://127.0.0.1:7401"
VARYING = (
    r"\d{4}-\d\d-\d\dT[\d:.]+Z",
    r"\w{3}, \d\d \w{3} \d{4} [\d:]+ GMT",
    r'(?<="id": ")[^"]+',
    r'(?<="request_id": ")[^"]+',
    r"(?<=x-request-id: )\S+",
    r"(?<=/s/)[\w-]+",
    r"(?<=Server: ).+",
)
"""Times, ids, tokens and the versions of libraries, which differ between runs."""


@pytest.fixture
def credentials(cluster: ClusterWorld) -> Iterator[tuple[str, str]]:
    """The access key and secret key of an ordinary user, who does not see the buckets of other tests."""
    with cluster.client() as root:
        root.create_user("reference-reader", reuse_name=True)
        key = root.create_access_key(user="reference-reader")
        assert key.secret_key
        yield key.access_key, key.secret_key
        root.delete_user("reference-reader")


def comparable(answer: str) -> str:
    return "".join(re.sub("|".join(VARYING), "*", answer).split())


def test_the_curl_examples_get_the_answers_shown(
    cluster: ClusterWorld, credentials: tuple[str, str], tmp_path: Path
) -> None:
    setup = SETUP.replace(ADDRESS, cluster.api_url()).replace("ACCESS:SECRET", ":".join(credentials))
    for example in (*EXAMPLES.values(), FAILURE):
        done = subprocess.run(
            ["sh", "-ec", f"{setup}\n{example.command}"],
            cwd=tmp_path,
            env={"PATH": os.environ["PATH"], "HOME": str(tmp_path)},  # without proxies and .curlrc
            capture_output=True,
            text=True,
            timeout=120,
            check=True,
        )
        answer = done.stdout.replace(cluster.api_url(), ADDRESS)
        assert comparable(answer) == comparable(example.answer), f"{example.command}\n{answer}"


def test_the_python_example_prints_what_its_comments_say(
    cluster: ClusterWorld, credentials: tuple[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    example = fences(ROOT / "docs" / "reference" / "python.md", "python")[0]
    program = example.replace(ADDRESS, cluster.api_url())
    for value in credentials:
        program = program.replace('"..."', repr(value), 1)
    exec(program, {})
    assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*  # (.+)", example)
    with Client(cluster.api_url(), access_key=credentials[0], secret_key=credentials[1]) as client:
        client.delete_bucket("recipes")  # fails unless the example has deleted its object
