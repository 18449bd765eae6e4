"""Runs the manual's recipe that gets a file from a backup without Atoll."""

from __future__ import annotations

import json
import os
import shutil
import subprocess

from tests import ROOT
from tests.support.backup.drills import Target

EXAMPLE = "offsite:atoll-copy/photos/2026/a.jpg@"


def fetch_by_the_manual(target: Target, key: str = "photos/2026/a.jpg") -> bytes:
    """Raises CalledProcessError if the recipe fails. The shell has no options, like that of a user."""
    section = (ROOT / "docs/restore.md").read_text().partition("### Without Atoll")[2]
    lines = section.partition("```sh\n")[2].partition("```")[0]
    assert EXAMPLE in lines
    environment = {"PATH": os.environ["PATH"], "HOME": str(target.home), "AWS_EC2_METADATA_DISABLED": "true"}
    place = target.address
    if "://" in place:
        keys = json.loads((target.home / "target.json").read_text())
        remote = {
            "TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": place.rpartition("/")[0], "REGION": target.region,
            "ACCESS_KEY_ID": keys["access_key"], "SECRET_ACCESS_KEY": keys["secret_key"],
        }  # fmt: skip
        environment |= {f"RCLONE_CONFIG_OFFSITE_{name}": value for name, value in remote.items()}
        place = "offsite:atoll-copy"
    shutil.copy(target.home / "identity.txt", target.home / "backup.key")
    (fetched := target.home / "a.jpg").unlink(missing_ok=True)
    command = ["bash", "-c", lines.replace(EXAMPLE, f"{place}/{key}@")]
    subprocess.run(command, cwd=target.home, env=environment, check=True, timeout=120, capture_output=True)
    return fetched.read_bytes()
