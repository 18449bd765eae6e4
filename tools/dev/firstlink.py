"""The address that signs the first operator of a dev cluster in without a password. It works once."""

import time
from typing import TYPE_CHECKING

from atoll.errors import AtollError, Denied, NotFound
from tools.dev.layout import DevError, Layout, first_awake

if TYPE_CHECKING:
    from atoll.client import SignInLink

ADMIN = "admin"
"""The first operator of a dev cluster."""
FIRST_S = 10.0
"""A new cluster creates its first operator within this time after its peers are ready."""
PATIENCE_S = 5.0
AGAIN_S = 0.2


def make_link(layout: Layout, wait_s: float = 0.0) -> SignInLink:
    """Create a one-time sign-in link for ADMIN, at the first peer that runs and is not frozen. `wait_s`: how long to
    wait for an operator that does not exist yet. Raises DevError."""
    from atoll.client import Client

    access, secret = layout.operator()
    end_s = time.monotonic() + wait_s
    with Client(
        first_awake(layout.read_members()).api_url,
        access_key=access,
        secret_key=secret,
        tls=layout.trust(),
        pin=True,
        patience_s=PATIENCE_S,
    ) as client:  # pin: the link leads to the peer that created it
        while True:
            try:
                return client.make_sign_in_link(ADMIN)
            except (Denied, NotFound) as error:
                if time.monotonic() >= end_s:
                    raise DevError(
                        f"no link for {ADMIN} ({error}): `atoll user link NAME` makes one for another user"
                    ) from None
            except AtollError as error:
                raise DevError(f"no link to sign in: {error}") from None
            time.sleep(AGAIN_S)
