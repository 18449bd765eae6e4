"""Runs the manual's recipe that gets a file from a backup without Atoll."""

import json
import os
import shutil
import subprocess

from tests import ROOT
from tests.support.backup.drills import Target

BUCKET, FOLDER = "offsite:atoll-copy/photos", "FOLDER"


def folders_by_the_manual(target: Target, bucket: str = "photos") -> dict[str, str]:
    """Return the folder of each object."""
    _run(target, 0, BUCKET, f"{_place(target)}/{bucket}")
    return dict(line.split("\t") for line in (target.home / "names.txt").read_text().splitlines())


def fetch_by_the_manual(target: Target, folder: str | None = None) -> bytes:
    """By default it fetches `photos/2026/a.jpg`. Raises CalledProcessError if the recipe fails."""
    (fetched := target.home / "a.jpg").unlink(missing_ok=True)
    _run(target, 1, FOLDER, folder or folders_by_the_manual(target)["2026/a.jpg"])
    return fetched.read_bytes()


def _place(target: Target) -> str:
    return "offsite:atoll-copy" if "://" in target.address else target.address


def _run(target: Target, number: int, example: str, own: str) -> None:
    """The shell has no options, like that of a user."""
    section = (ROOT / "docs/restore.md").read_text().partition("### Without Atoll")[2]
    lines = section.split("```sh\n")[1 + number].partition("```")[0]
    assert example in lines
    environment = {"PATH": os.environ["PATH"], "HOME": str(target.home), "AWS_EC2_METADATA_DISABLED": "true"}
    if "://" in target.address:
        keys = json.loads((target.home / "target.json").read_text())
        remote = {
            "TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": target.address.rpartition("/")[0], "REGION": target.region,
            "ACCESS_KEY_ID": keys["access_key"], "SECRET_ACCESS_KEY": keys["secret_key"],
        }  # fmt: skip
        environment |= {f"RCLONE_CONFIG_OFFSITE_{name}": value for name, value in remote.items()}
    shutil.copy(target.home / "identity.txt", target.home / "backup.key")
    command = ["bash", "-c", lines.replace(example, own)]
    subprocess.run(command, cwd=target.home, env=environment, check=True, timeout=120, capture_output=True)
