"""The public client of an Atoll cluster, for Python programs and for the command line.

    from atoll import Client          # blocking, thread-safe
    from atoll import AsyncClient     # for asyncio

Both have the same methods (AsyncClient also follows events, and Client opens objects as files). They learn the
addresses of all peers, spread requests over them, go on at another peer when one dies, and verify
uploads and downloads.

    sync  aio       the two clients: start reading at `Client` in sync.py
    common          their base, with all operations
    model           records for the caller
    profile  trust  profiles; certificates
    fallback        the other machines of a profile's cluster, for when its own are down
    forks           what to do after os.fork()
    methods/        what both clients can do, by subject; written once, without I/O
    transfers/      downloads, and uploads in parts
    events/         following the events of the cluster
    network/        connections, and probes of silent peers
    protocol/       requests, answers, retries and the choice of a peer, without I/O
    content/        an object's bytes on the caller's side: memory, streams and files

The names below are loaded when they are first used, because the command line must not wait until aiohttp is imported.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from atoll.client.aio import AsyncClient
    from atoll.client.events.following import Event
    from atoll.client.methods.backups import BackupInfo
    from atoll.client.methods.moves import MoveInfo, MovePreview
    from atoll.client.methods.past import Change, RewindPage
    from atoll.client.methods.people import Grant, KeyInfo, SignInLink, TargetInfo, TenantInfo, UserInfo
    from atoll.client.methods.policies import GroupInfo, PolicyInfo
    from atoll.client.model import (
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
    from atoll.client.profile import Profile, load_profile, load_profiles
    from atoll.client.sync import Client
    from atoll.client.transfers.aio_download import AsyncDownload
    from atoll.client.transfers.download import Download
    from atoll.client.transfers.seeking import ObjectFile
    from atoll.errors import (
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
    "atoll.errors",
    *(f"atoll.client.{name}" for name in ("profile", "model", "sync")),
    *(f"atoll.client.methods.{name}" for name in ("past", "moves", "backups", "people", "policies")),
    *(f"atoll.client.{name}" for name in ("events.following", "aio")),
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
    "FormerName",
    "Full",
    "Grant",
    "GroupInfo",
    "Invalid",
    "KeyInfo",
    "KeyNeeded",
    "MoveInfo",
    "MovePreview",
    "Moved",
    "NodeInfo",
    "NotFound",
    "ObjectFile",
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
