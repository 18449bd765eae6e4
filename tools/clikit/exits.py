"""Exit codes, and the one place where an exception is turned into one (docs/troubleshoot.md, "Exit codes")."""

import os
import sys

from atoll.errors import (
    AtollError,
    Conflict,
    Denied,
    Invalid,
    NoPeerAnswers,
    NotFound,
    Refused,
    StartupError,
    Unavailable,
)

DONE = 0
OTHER = 1
USAGE = 2
NOT_FOUND = 3
DENIED = 4
UNAVAILABLE = 5
REFUSED = 6
PARTLY = 7
DEGRADED = 10
DOWN = 11
INTERRUPTED = 130

_CODES: tuple[tuple[type[BaseException], int], ...] = (
    (NotFound, NOT_FOUND),
    (Denied, DENIED),
    (Conflict, REFUSED),
    (Invalid, USAGE),
    (Unavailable, UNAVAILABLE),
    (Refused, UNAVAILABLE),
    (StartupError, OTHER),
    (AtollError, OTHER),
    (FileNotFoundError, NOT_FOUND),
    (KeyboardInterrupt, INTERRUPTED),
)

USAGE_CODES = frozenset({"NoSuchProfile", "InvalidProfile", "Uninitialised"})
"""Errors that the caller can fix on the command line, whatever their class."""


class OfOtherTenant(NotFound):
    code = "NoSuchBucket"

    def __init__(self, bucket: str, tenant: str) -> None:
        super().__init__(f"bucket {bucket!r} belongs to tenant {tenant}; use a key of one of its users")


class UnsafeRefusal(Conflict):
    """An action was not done because it was not confirmed."""

    code = "NotConfirmed"


def code_of(error: BaseException) -> int:
    """The exit code for an error."""
    if isinstance(error, AtollError) and error.code in USAGE_CODES:
        return USAGE
    return next((code for kind, code in _CODES if isinstance(error, kind)), OTHER)


def need_linux(what: str) -> None:
    """Raise Invalid on other systems."""
    if sys.platform != "linux":
        raise Invalid(f"{what} needs Linux; run it on a Linux machine or in a container")


def sentence(error: BaseException) -> str:
    """The text of an error for people."""
    if isinstance(error, OSError) and error.strerror:
        where = f"{error.filename}: " if error.filename is not None else ""
        return f"{where}{error.strerror}"
    return str(error) or type(error).__name__


def remedy(error: BaseException) -> str | None:
    """What to do about an error, if the command line knows more than the error itself; otherwise None."""
    if not isinstance(error, AtollError):
        return None
    from tools.clikit.habits import misread_name

    if advice := misread_name(error):
        return advice
    if error.code == "NoSuchProfile" and os.path.exists("/etc/atoll/setup.json") and os.geteuid():
        return "on this server, run it with sudo; or give yourself a profile (docs/use.md, Which cluster)"
    if error.code == "NoSuchProfile":
        return (
            "start a local cluster with `atoll dev`, or add a running one:\n"
            "  atoll profile add NAME --endpoint https://HOST:7401 --credentials-file DIR/root.json"
        )
    if error.code == "SessionEnded":
        return (
            "sign in again with `atoll login NAME`, or for single sign-on with `atoll login --sso`;"
            " or use the profile's keys with `atoll logout`"
        )
    if isinstance(error, Denied) and error.status == 401:
        return (
            "give the keys of this cluster: --profile NAME, or --credentials-file DIR/root.json, or "
            "ATOLL_ACCESS_KEY and ATOLL_SECRET_KEY"
        )
    if isinstance(error, NoPeerAnswers):
        return (
            "if another machine of the cluster runs, add --endpoint with its address to --profile NAME;"
            " `atoll profile list` shows the known ones\n"
            "  if Atoll runs there, its log says why it does not serve: `journalctl -u atoll` after setup\n"
            "  if none runs, start it there: `sudo systemctl start atoll` after setup, else `atoll serve`;"
            " or `atoll dev` for a local trial"
        )
    if error.code == "NotAUser":
        return "give the user with --user NAME; `atoll key list --all` lists the keys of all users"
    if error.code == "NoSuchNode":
        return "`atoll node list` lists the peers"
    if error.code == "BucketNotEmpty":
        return "`atoll rm -r BUCKET` removes its objects; with --versions also old versions"
    if error.code == "NoSuchBucketPolicy":
        return (
            "only its tenant may use the bucket, unless an ACL allows more; --public PREFIX lets everybody read, "
            "--set FILE sets a policy"
        )
    if error.code == "NoSuchCORSConfiguration":
        return "no other site's pages may use the bucket; --set FILE sets rules"
    if isinstance(error, OfOtherTenant):
        return (
            "`atoll user list` shows its users, and `atoll key create --user NAME` makes a key for one\n"
            "  `atoll ls --all` shows the bucket's size without such a key"
        )
    if error.code == "NoSuchBucket":
        return "`atoll ls` lists the buckets, `atoll mb NAME` creates one"
    return None
