"""The path at which the client sees /dav/, if a proxy changes it.

Proxies send X-Forwarded-Prefix in two senses. A prefix that ends in `dav` or `/*` stands in place of /dav. Any other was
stripped from in front of it.
"""

import re
from typing import Final

from atoll.errors import Denied, invalid_argument
from peer.gateway.api.context import Call

ROOT: Final = "/dav/"
HEADER: Final = "X-Forwarded-Prefix"
_PATH: Final = re.compile(r"(/(?!\.\.?/)([\w.~!$&'()+=:@-]|%[0-9A-Fa-f]{2}){1,100}){0,10}/", re.ASCII)


def root_of(call: Call) -> str:
    """Percent-encoded, with a final slash."""
    if HEADER not in call.request.headers or not _is_trusted(call):
        return ROOT
    if not _PATH.fullmatch(root := _claimed(call)):
        raise invalid_argument(f"{HEADER} must be a path such as /webdav; correct the proxy's settings")
    return root


def need_known_root(call: Call) -> None:
    """Call before a listing. rclone takes one with wrong addresses for empty, and then deletes its own files."""
    if _claimed(call) != root_of(call):
        raise Denied(
            f"a proxy that is not trusted has sent {HEADER}; name it in --trusted-proxies",
            code="UntrustedProxy",
        )


def _is_trusted(call: Call) -> bool:
    return call.forwarded or call.context.proxies.trusts(call.request)


def _claimed(call: Call) -> str:
    entries = ",".join(call.request.headers.getall(HEADER, ())).split(",")  # each proxy may add one
    prefix = "".join(entry.strip().rstrip("/") for entry in entries)
    if prefix.endswith("/*"):
        return prefix[:-1]
    return prefix + ("/" if prefix.lower().endswith("dav") else ROOT)
