"""The machine pass: whoever can read DIR/cluster.key acts as the root key, even while that is off.

It gives no new right, because the cluster key already opens the peer port. It has the form of an access key, but only the
API port takes it.
"""

from __future__ import annotations

from typing import Final

from peer.accounts.sealing import Sealer
from peer.errors import Corrupt

MACHINE: Final = "(machine)"
"""In place of an access key. No key can be given this id."""
LIFE_S: Final = 3600
SKEW_S: Final = 300
_ABOUT: Final = b"pass of a machine"


def machine_secret(sealer: Sealer, now_s: int) -> str:
    """The secret of a pass that is valid for LIFE_S."""
    # Not `Sealer.mark`: its key is in backups.
    return sealer.seal(now_s.to_bytes(8, "big"), _ABOUT).hex()


def is_machine_secret(sealer: Sealer, secret: str, now_s: int) -> bool:
    try:
        made_s = int.from_bytes(sealer.open_token(bytes.fromhex(secret), _ABOUT), "big")
    except (ValueError, Corrupt):
        return False
    return -SKEW_S <= now_s - made_s < LIFE_S
