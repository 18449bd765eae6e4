"""Real peers with other constants."""

import os
from pathlib import Path

from tools.dev.layout import peer_environment


def patched(directory: Path, patch: str) -> dict[str, str]:
    """The environment of peers that first run `patch`, which is Python."""
    (hook := directory / "hook").mkdir()
    (hook / "sitecustomize.py").write_text(patch)
    return {"PYTHONPATH": os.pathsep.join((peer_environment()["PYTHONPATH"], str(hook)))}
