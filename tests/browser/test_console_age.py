"""The keys that the page makes for backups, against the library of age."""

import json
import random
import subprocess
import sys
from pathlib import Path

from pyrage import x25519

from tests import ROOT


def test_the_page_derives_the_same_recipient_as_age() -> None:
    """Goal: also for secrets whose bits clamping changes, and for those with leading zeros."""
    chance = random.Random(1)
    secrets = [bytes(32), b"\xff" * 32, *(chance.randbytes(32) for _ in range(50))]
    script = f"""
        import {{ ageKey }} from "{(ROOT / "peer/gateway/console/web/core/age.js").as_uri()}";
        const given = {[list(one) for one in secrets]}.map((one) => ageKey(Uint8Array.from(one)));
        console.log(JSON.stringify([...given, ageKey(), ageKey()]));
    """
    deno = Path(sys.executable).with_name("deno")
    keys = json.loads(subprocess.check_output([deno, "eval", script], text=True, timeout=120))
    assert len({one["identity"] for one in keys}) == len(secrets) + 2
    for one in keys:
        assert str(x25519.Identity.from_str(one["identity"]).to_public()) == one["recipient"]
