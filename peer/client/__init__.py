"""The public client of an Atoll cluster, for Python programs and for the command line.

    from peer.client import Client          # blocking, thread-safe
    from peer.client import AsyncClient     # for asyncio

Both have the same methods (AsyncClient also follows events). They learn the addresses of all peers, spread requests over
them, go on at another peer when one dies, and verify uploads and downloads.

    sync  aio               the two clients: start reading at `Client` in sync.py
    buckets  objects  people  policies  providers  cluster  backups   what both can do, by subject; written once, without I/O
    operations  calls       how such an operation becomes a method of both; one request, and how to read its answer
    core  wire              what both share: credentials and known peers, the meaning of answers. No I/O
    attempts  peers  pulse  when to retry a request, which peer to ask, and which peers are silent. No I/O
    once                    writes that are never sent twice, and how the client finds out whether they were done
    watching  aio_watching  run `pulse`, with a thread or with tasks
    connections  slots  aio_connections  forks   open connections, their number, and what to do after os.fork()
    bodies  transfer        where the bytes of a put come from; checks of what was transferred
    parts  pieces  assembly   large bodies in parts: the sizes, the parts of a body, and the state of an upload
    uploading  aio_uploading  send the parts, several at a time
    deletions  past         deletes many objects with one request; rewinds them
    restoring               the steps of a restore from a backup
    download  aio_download  files   reading an object, and the file that it is saved to
    following  aio_events   events of the cluster
    model  profile  trust   records for the caller; profiles; certificates

Of the rest of `peer/` this package imports only `errors` and a few modules of `base`. The names below are loaded when they
are first used, because the command line must not wait until aiohttp is imported.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from peer.client.aio import AsyncClient
    from peer.client.aio_download import AsyncDownload
    from peer.client.backups import BackupInfo
    from peer.client.download import Download
    from peer.client.following import Event
    from peer.client.model import (
        BucketInfo,
        ClusterInfo,
        Deleted,
        Moved,
        NodeInfo,
        ObjectInfo,
        Page,
        Prefix,
        ShareInfo,
        Stored,
        UploadInfo,
        UsageInfo,
        VersionInfo,
        name_of,
    )
    from peer.client.past import Change, RewindPage
    from peer.client.people import Grant, KeyInfo, SignInLink, TargetInfo, TenantInfo, UserInfo
    from peer.client.policies import GroupInfo, PolicyInfo
    from peer.client.profile import Profile, load_profile, load_profiles
    from peer.client.sync import Client
    from peer.errors import (
        AtollError,
        Conflict,
        Corrupt,
        Denied,
        Full,
        Invalid,
        KeyNeeded,
        NotFound,
        Unavailable,
        UnknownOutcome,
    )

_HOMES = (
    "peer.errors",
    *(
        f"peer.client.{name}"
        for name in ("profile", "model", "sync", "download", "past", "backups", "people", "policies")
    ),
    *(f"peer.client.{name}" for name in ("following", "aio")),
)
"""The modules that have the public names, those that are quick to import first."""

__all__ = [
    "AsyncClient",
    "AsyncDownload",
    "AtollError",
    "BackupInfo",
    "BucketInfo",
    "Change",
    "Client",
    "ClusterInfo",
    "Conflict",
    "Corrupt",
    "Deleted",
    "Denied",
    "Download",
    "Event",
    "Full",
    "Grant",
    "GroupInfo",
    "Invalid",
    "KeyInfo",
    "KeyNeeded",
    "Moved",
    "NodeInfo",
    "NotFound",
    "ObjectInfo",
    "Page",
    "PolicyInfo",
    "Prefix",
    "Profile",
    "RewindPage",
    "ShareInfo",
    "SignInLink",
    "Stored",
    "TargetInfo",
    "TenantInfo",
    "Unavailable",
    "UnknownOutcome",
    "UploadInfo",
    "UsageInfo",
    "UserInfo",
    "VersionInfo",
    "load_profile",
    "load_profiles",
    "name_of",
]


def __getattr__(name: str) -> Any:
    """Import a public name when it is used, so that importing the package stays fast."""
    from importlib import import_module

    for home in map(import_module, _HOMES if name in __all__ else ()):
        if hasattr(home, name):
            return getattr(home, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
