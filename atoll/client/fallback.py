"""Remembers the machines that a profile lacks, for the time when its own do not answer.

They are kept in NAME.machines.json beside config.toml, which stays as its user wrote it. An address may pass to another
cluster, so it gets the keys only after it has answered with the remembered cluster's id. That prevents mistakes; only
TLS prevents attacks.
"""

from __future__ import annotations

import json
import os
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from atoll.base.documents import parse_json
from atoll.client.methods import cluster
from atoll.client.model import ClusterInfo
from atoll.client.profile import Profile, config_path
from atoll.client.protocol.core import CONNECT_S
from atoll.client.protocol.peers import normal_url
from atoll.client.sync import Client
from atoll.errors import AtollError
from tools.clikit.output import note

LEARN_EVERY_S = 60.0
MAX_OTHERS = 8


def file_of(name: str) -> Path:
    return config_path().with_name(f"{name.replace(os.sep, '_')}.machines.json")


def with_fallback(profile: Profile, *, quiet: bool = False) -> Profile:
    """`profile`, with other machines of its cluster as endpoints if only those answer."""
    cluster_id, others = _recall(profile)
    if not others or any(map(_listens, profile.endpoints)):
        if not _is_due(profile):
            return profile
        info = _ask(profile, profile.endpoints)
        if info or not others:
            _remember(profile, info)
            return profile
    from concurrent.futures import ThreadPoolExecutor  # short commands need no threads

    with ThreadPoolExecutor(MAX_OTHERS) as pool:
        answers = dict(zip(others, pool.map(lambda url: _ask(profile, [url]), others), strict=True))
    members = tuple(url for url, info in answers.items() if info and info.cluster_id == cluster_id)
    if members and not quiet:
        note(f"warning: {profile.endpoints[0]} cannot be used now; going on at the cluster's other machines")
    return replace(profile, endpoints=members or profile.endpoints)


def _listens(url: str) -> bool:
    parts = urlsplit(normal_url(url))
    with (
        suppress(OSError, ValueError),
        socket.create_connection((parts.hostname, parts.port or 0), CONNECT_S),
    ):
        return True
    return False


def _ask(profile: Profile, urls: Sequence[str]) -> ClusterInfo | None:
    """Sends no credentials."""
    with suppress(AtollError), Client(urls, pin=True, tls=profile.tls_context()) as client:
        return client._run(cluster.members(0.0))
    return None


def _is_due(profile: Profile) -> bool:
    file = file_of(profile.name)
    with suppress(OSError):
        age_s = time.time() - (file if file.exists() else config_path()).stat().st_mtime
        return abs(age_s) >= LEARN_EVERY_S and os.access(file.parent, os.W_OK)
    return False


def _identity(profile: Profile) -> list[str | None]:
    """If this changes, the profile may be for another cluster."""
    return [profile.access_key, *profile.endpoints]


def _recall(profile: Profile) -> tuple[str, list[str]]:
    """The cluster's id, and its further addresses. A profile with TLS gets none without."""
    own = [normal_url(url) for url in profile.endpoints]
    scheme = "https:" if any(url.startswith("https:") for url in own) else "http"
    with suppress(OSError, AtollError, ValueError, LookupError, TypeError):
        kept = parse_json(file_of(profile.name).read_text(), "machines")
        if kept["profile"] == _identity(profile):
            urls = [normal_url(str(url)) for url in kept["machines"]]
            return kept["cluster"], [url for url in urls if url.startswith(scheme) and url not in own][
                :MAX_OTHERS
            ]
    return "", []


def _remember(profile: Profile, info: ClusterInfo | None) -> None:
    """Without `info`, only puts off the next question."""
    from tools.clikit.profiles import keep_file

    nodes = sorted(info.nodes if info else (), key=lambda node: not node.usable)
    kept = {
        "profile": _identity(profile),
        "cluster": info.cluster_id if info else "",
        "machines": [node.api_url for node in nodes if node.api_url],
    }
    with suppress(OSError, AtollError):
        # Under sudo, root's files would lock the user out.
        if not hasattr(os, "geteuid") or os.geteuid() == config_path().parent.stat().st_uid:
            keep_file(file_of(profile.name).name, json.dumps(kept).encode())
