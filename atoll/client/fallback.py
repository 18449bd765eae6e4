"""Remembers the machines that a profile lacks, for the time when its own do not answer. For commands and clients.

They are kept in NAME.machines.json beside config.toml, which stays as its user wrote it. An address may pass to another
cluster, so it gets the keys only after it has answered with the remembered cluster's id. That prevents mistakes; only
TLS prevents attacks. Nothing here prints, and a file that cannot be read or written is no error.
"""

import json
import os
import socket
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

from atoll.base.documents import parse_json
from atoll.base.textfile import read_text, replace_privately
from atoll.client.methods.cluster import members
from atoll.client.model import ClusterInfo
from atoll.client.network.connections import Connections
from atoll.client.profile import Profile, config_path, load_profile
from atoll.client.protocol.attempts import AttemptError
from atoll.client.protocol.core import CONNECT_S, Core
from atoll.client.protocol.peers import normal_url
from atoll.errors import AtollError

LEARN_EVERY_S = 60.0
MAX_OTHERS = 8
_NO_FILE = (OSError, AtollError, ValueError, RuntimeError)
"""RuntimeError: the user has no home."""
_MALFORMED = (ValueError, LookupError, TypeError, AttributeError)


def file_of(name: str) -> Path:
    return config_path().with_name(f"{name.replace(os.sep, '_')}.machines.json")


def endpoints_of(profile: Profile, *, thorough: bool = False) -> tuple[str, ...]:
    """The profile's endpoints, or other machines of its cluster if only those answer.

    A command must start quickly, so on most calls an endpoint only has to accept a connection. With `thorough` it has
    to answer a request, which also finds a machine that hangs.
    """
    cluster_id, others = _recall(profile)
    is_due = _is_due(profile)
    if not others or any(map(_listens, profile.endpoints)):
        if not (is_due or thorough):
            return profile.endpoints
        info = next(filter(None, (_ask(profile, url) for url in profile.endpoints)), None)
        if info or not others:
            if is_due or (info and _others(profile, _urls(info)) != others):
                _remember(profile, info)
            return profile.endpoints
    from concurrent.futures import ThreadPoolExecutor  # short commands need no threads

    with ThreadPoolExecutor(MAX_OTHERS) as pool:
        answers = dict(zip(others, pool.map(lambda url: _ask(profile, url), others), strict=True))
    proven = tuple(url for url, info in answers.items() if info and info.cluster_id == cluster_id)
    return proven or profile.endpoints


def _listens(url: str) -> bool:
    parts = urlsplit(normal_url(url))
    with (
        suppress(OSError, ValueError),
        socket.create_connection((parts.hostname, parts.port or 0), CONNECT_S),
    ):
        return True
    return False


def _ask(profile: Profile, url: str) -> ClusterInfo | None:
    """Ask once, without credentials. Any program may be listening at `url`."""
    call, anonymous = members(0.0), Core(url, None, None, pin=True)
    with (
        suppress(AtollError, AttemptError, *_MALFORMED),
        closing(Connections(profile.tls_context())) as connections,
        anonymous.attempts(call.request) as attempts,
    ):
        url, headers = attempts.pick(), anonymous.headers(call.request)
        waiting = anonymous.waiting(url, attempts)
        answer = connections.send(url, call.request, headers, None, waiting, anonymous.connect_s())
        return anonymous.judge(call, answer.status, answer.headers, answer.read(), attempts)
    return None


def _is_due(profile: Profile) -> bool:
    with suppress(*_NO_FILE):
        file = file_of(profile.name)
        age_s = time.time() - (file if file.exists() else config_path()).stat().st_mtime
        return abs(age_s) >= LEARN_EVERY_S and os.access(file.parent, os.W_OK)
    return False


def _identity(profile: Profile) -> list[str | None]:
    """If this changes, the profile may be for another cluster."""
    return [profile.access_key, *profile.endpoints]


def _urls(info: ClusterInfo) -> list[str]:
    return [node.api_url for node in sorted(info.nodes, key=lambda node: not node.usable) if node.api_url]


def _others(profile: Profile, machines: Sequence[str]) -> list[str]:
    """The addresses that the profile lacks. A profile with TLS gets none without."""
    own = [normal_url(url) for url in profile.endpoints]
    scheme = "https:" if any(url.startswith("https:") for url in own) else "http"
    with suppress(AtollError):
        urls = [normal_url(str(url)) for url in machines]
        return [url for url in urls if url.startswith(scheme) and url not in own][:MAX_OTHERS]
    return []


def _recall(profile: Profile) -> tuple[str, list[str]]:
    """The cluster's id, and its further addresses."""
    with suppress(*_NO_FILE, *_MALFORMED):
        kept = parse_json(read_text(file_of(profile.name)), "machines")
        if kept["profile"] == _identity(profile) and kept["cluster"]:
            return kept["cluster"], _others(profile, kept["machines"])
    return "", []


def _remember(profile: Profile, info: ClusterInfo | None) -> None:
    """Without `info`, only puts off the next question."""
    kept = {
        "profile": _identity(profile),
        "cluster": info.cluster_id if info else "",
        "machines": _urls(info) if info else [],
    }
    with suppress(*_NO_FILE):
        # Under sudo, root's files would lock the user out.
        is_owner = not hasattr(os, "geteuid") or os.geteuid() == config_path().parent.stat().st_uid
        # A program may have made its own Profile, with the name of a stored one.
        if is_owner and _identity(load_profile(profile.name)) == kept["profile"]:
            replace_privately(file_of(profile.name), json.dumps(kept).encode())
