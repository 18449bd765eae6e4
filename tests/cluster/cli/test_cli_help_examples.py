"""Goal: the examples in the help of the account and bucket commands work as written, for the root key on a new cluster.

Only what stands for the reader's own is replaced: KEY, and the addresses of a webhook and a provider, which run here.
"""

import inspect
import json
import re
import shlex
from pathlib import Path

import click
import pytest

from tests.support.accounts.provider import CLIENT, SECRET, Provider
from tests.support.api.webhook_world import Hook
from tests.support.cli.option_world import commands
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tools.cli.root import cli

GROUPS = (
    "mb",
    "rb",
    "key",
    "user",
    "tenant",
    "policy",
    "group",
    "target",
    "bucket",
    "provider",
    "apply",
    "audit",
)
HOME = {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::home/${aws:username}/*"}


def examples(group: str) -> list[str]:
    top = cli.get_command(click.Context(cli), group)
    assert top is not None
    below = [command for _, command in commands(top)] if isinstance(top, click.Group) else []
    helps = "\n\n".join(inspect.cleandoc(command.help or "") for command in (top, *below))
    blocks = re.findall(r"\x08\n(.*?)(?:\n\n|$)", helps.replace("\\\n", ""), re.DOTALL)
    return [line.strip() for block in blocks for line in block.splitlines() if "atoll " in line]


def test_each_example_works(atoll: Atoll, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ATOLL_PASSWORD", "correct horse")
    Path("secret.txt").write_text(SECRET)
    Path("secret.txt").chmod(0o600)
    Path("home.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [HOME]}))
    Path("site").mkdir()
    Path("site/index.html").write_text("Hello")
    with ClusterWorld(tmp_path / "peers", 1, replicas=1) as world, Hook() as hook, Provider() as provider:
        atoll.use_real(world, 0)
        assert atoll("mb", "demo").code == 0
        own = {
            " KEY ": f" {atoll('mb', 'photos', '--key', '-o', 'json').json['access_key']} ",
            "https://example.org/atoll": f"{hook.url} --local",
            "https://id.example.org --client-id atoll": f"{provider.issuer} --local --client-id {CLIENT}",
        }
        lines = [line for group in GROUPS for line in examples(group)]
        assert len(lines) > 30
        for line in lines:
            for written, meant in own.items():
                line = line.replace(written, meant)
            assert "https://" not in line, "an address needs a receiver here"
            echo, _, command = line.rpartition(" | ")
            words = shlex.split(command.partition(" > ")[0], comments=True)
            ran = atoll(*words[1:], stdin=shlex.split(echo)[1].encode() if echo else b"")
            # The doctor warns of a cluster with one peer.
            assert ran.code in ((0, 10) if words[1] == "doctor" else (0,)), (line, ran.out, ran.err)
