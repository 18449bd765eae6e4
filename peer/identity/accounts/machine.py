"""A short-lived root credential for whoever can read DIR/cluster.key. It works even if the root key is disabled.

It gives no new right, because the cluster key already opens the peer port. It has the form of an access key, but only
the API port accepts it.
"""

from typing import Final

from atoll.errors import Corrupt
from peer.identity.accounts.sealing import Sealer

MACHINE: Final = "(machine)"
"""The credential's access key id. No real key can have it."""
LIFETIME_S: Final = 3600
MAX_SKEW_S: Final = 300
_ASSOCIATED_DATA: Final = b"pass of a machine"


def machine_secret(sealer: Sealer, now_s: int) -> str:
    # Not an HMAC from `Sealer.mark`: backups contain that key, so their readers could forge it.
    return sealer.seal(now_s.to_bytes(8, "big"), _ASSOCIATED_DATA).hex()


def is_machine_secret(sealer: Sealer, secret: str, now_s: int) -> bool:
    try:
        issued_s = int.from_bytes(sealer.open_token(bytes.fromhex(secret), _ASSOCIATED_DATA), "big")
    except ValueError, Corrupt:
        return False
    return -MAX_SKEW_S <= now_s - issued_s < LIFETIME_S
