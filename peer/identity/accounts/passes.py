"""Credentials that live for a short time, and that no peer stores. They are sealed with a key that all peers derive.

A **pass** stands for a session for PASS_S. Pages send it in place of the session's token, which scripts cannot read. A
**signed address** lets anybody who has it read one object for SIGNED_S. It is needed because the downloads and players of
browsers send no header.

PASS-1  Both name the session in which they were made, and each use looks that session up. So they end with it, at every
    peer. If a page slept for longer than PASS_S, it can exchange its expired pass for a new one for GRACE_S.
PASS-2  A signed address opens only the object, or the version, that it was made for, and only for reading.
PASS-3  While no majority can tell whether a session is valid, a pass for VIEWS still shows the state of the cluster. It
    lives for PASS_S, and allows no change.
"""

import base64
import binascii
from typing import Final, NamedTuple

import msgpack

from atoll.errors import Corrupt, Denied
from peer.base.times import SECOND_US
from peer.identity.accounts.machine import is_machine_secret
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.sealing import Sealer, url_text
from peer.replication.env import Env

PREFIX: Final = "pass."
PASS_S: Final = 600
GRACE_S: Final = 7 * 86_400
SIGNED_S: Final = 12 * 3600
"""Long enough for a film with a pause, or a large download over a slow line."""
VIEWS: Final = "views"
"""Used in place of a path, for a pass that only shows the state of the cluster (PASS-3)."""
ABOUT: Final = b"pass"


class Pass(NamedTuple):
    """The content of a pass. `path`: the only path that it opens, with a version if it names one; "" for all."""

    user: bytes
    session: bytes
    until_us: int
    path: str = ""

    @property
    def row(self) -> bytes:
        return self.user + self.session


class Passes:
    def __init__(self, env: Env, sealer: Sealer) -> None:
        self._env = env
        self._sealer = sealer

    def issue(self, principal: Principal, path: str = "") -> str:
        """Return a pass for the session of `principal`, valid for PASS_S. With VIEWS as `path` it only shows the
        cluster (PASS-3). With another path it is the signature of that address, valid for SIGNED_S."""
        life_s = PASS_S if path in ("", VIEWS) else SIGNED_S
        new = Pass(principal.caller.user, principal.session, self._env.wall_us() + life_s * SECOND_US, path)
        sealed = self._sealer.seal(bytes(msgpack.packb(tuple(new))), ABOUT)
        return PREFIX + url_text(sealed)

    def is_of_machine(self, secret: str) -> bool:
        """Whether this is a valid machine pass. One made on this machine carries its local time, so try both clocks."""
        times = self._env.wall_us(), self._env.own_us()
        return any(is_machine_secret(self._sealer, secret, now_us // SECOND_US) for now_us in times)

    def open(self, text: str, *, renews: bool = False) -> Pass:
        """Decrypt a pass and check its expiry, extended by GRACE_S if `renews`. The caller checks its session and path."""
        encoded = text.removeprefix(PREFIX)
        try:
            sealed = base64.urlsafe_b64decode(encoded + "=" * (-len(encoded) % 4))
            content = Pass(*msgpack.unpackb(self._sealer.open_token(sealed, ABOUT)))
        except binascii.Error, ValueError, Corrupt:
            raise Denied(
                "this is no pass of this cluster; sign in again", code="SessionEnded", status=401
            ) from None
        if self._env.wall_us() >= content.until_us + (GRACE_S * SECOND_US if renews else 0):
            raise Denied("this pass has expired; load the page again", code="SessionEnded", status=401)
        return content
