"""The profile `dev`, by which commands in other terminals and directories find the running dev cluster."""

import os
import secrets
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from atoll.client.profile import config_path
from atoll.errors import AtollError
from peer.base.rootkey import new_root_key
from tools.dev.firstlink import ADMIN
from tools.dev.layout import DevError, Layout, credentials_file, is_running, load

PROFILE = "dev"
PLACE_FILE = "dev.place"
"""Beside the profiles: contains the directory of the cluster that the profile `dev` names."""
SMALL_CLUSTER_PEERS = 4
SMALL_PARTITION_POWER = "9"
"""Peers compare every partition at their start. With the usual 4,096, that doubles the CPU time until they are healthy."""

Keys = tuple[str, str]


def root_keys(layout: Layout) -> Keys | None:
    """The root access key and secret. For an existing cluster they are read; None if that fails. For a new one they are
    generated, but not saved; None if a variable sets either."""
    if layout.is_founded() or credentials_file(layout.read_members()).exists():
        with suppress(DevError):
            return layout.credentials()
        return None
    if any(os.environ.get(f"ATOLL_ROOT_{name}") for name in ("ACCESS_KEY", "SECRET_KEY", "SECRET_KEY_FILE")):
        return None
    return new_root_key()


def for_founder(keys: Keys | None, layout: Layout) -> dict[str, str]:
    """Return the founder's additional environment variables. Until the first complete start, they name the operator.

    For a new cluster they also set the root key, unless `keys` is None, and the operator's password is generated here
    and written to `layout.admin_file`.
    """
    variables = {} if keys is None else {"ATOLL_ROOT_ACCESS_KEY": keys[0], "ATOLL_ROOT_SECRET_KEY": keys[1]}
    if layout.is_founded():
        # The first run may have been interrupted before it created the operator.
        kept = {"ATOLL_FIRST_USER": ADMIN, "ATOLL_FIRST_USER_PASSWORD_FILE": str(layout.admin_file)}
        return kept if layout.first_run_file.exists() and layout.admin_file.exists() else {}
    layout.first_run_file.touch(0o600)
    password = secrets.token_urlsafe(9)
    handle = os.open(layout.admin_file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with open(handle, "w") as file:
        file.write(f"{password}\n")
    if layout.peers <= SMALL_CLUSTER_PEERS and not os.environ.get("ATOLL_PARTITION_POWER"):
        variables["ATOLL_PARTITION_POWER"] = SMALL_PARTITION_POWER
    return variables | {"ATOLL_FIRST_USER": ADMIN, "ATOLL_FIRST_USER_PASSWORD": password}


@contextmanager
def dev_profile(
    layout: Layout, keys: Keys | None, say: Callable[[str], None]
) -> Iterator[Callable[[], None]]:
    """Within the block, the profile `dev` names this cluster and is the default profile. Afterwards the profile names the
    previous dev cluster again if that is still running; otherwise the profile stays, and if it is still the default, the
    previous default is restored. Nothing is restored if a dev cluster that was started later has taken the profile.

    The profile is written at once if `keys` is known. Call the yielded function when the cluster is ready, to write the
    keys that the founder really uses. If the profile cannot be written, the cluster runs all the same, and `say` is
    called with the reason. If the profile is taken from a running cluster, `say` is told how to reach that one.
    """
    written: Keys | None = None
    before: str | None = None
    other = running_elsewhere()

    def write(known: Keys | None = None) -> None:
        """Write the profile with these keys and make it the default, unless an earlier call has written the same keys.
        None: the keys in the cluster's root.json. An AtollError or DevError goes to `say`."""
        nonlocal written, before
        try:
            known = known or layout.credentials()
            if known == written:
                return
            default = _name(layout, known)
        except (AtollError, DevError) as error:
            say(f"the profile {PROFILE} was not written: {error}")
            return
        if written is None and other is not None and other != layout.data:
            _tell_how_to_reach(other, say)
        before = default if written is None else before
        written = known

    if keys is not None:
        write(keys)
    try:
        yield write
    finally:
        if written is not None:
            try:
                _hand_back(layout.data, other, before)
            except (AtollError, DevError) as error:
                say(f"{PROFILE} is still the default profile: {error}")


def _tell_how_to_reach(data: Path, say: Callable[[str], None]) -> None:
    """Say that the running cluster in `data` has lost the profile. If its layout can be read, add the options by which
    commands reach it."""
    say(f"the profile {PROFILE} now names this cluster, no longer the one in {data}")
    with suppress(DevError):
        if (layout := load(data)) is not None:
            members = layout.read_members()
            options = [
                "--endpoint",
                members[0].api_url,
                "--credentials-file",
                str(credentials_file(members)),
            ]
            options += ["--ca-file", str(layout.ca_file)] if layout.ca_file is not None else []
            say(f"reach that one with {shlex.join(options)}")


def _name(layout: Layout, keys: Keys) -> str | None:
    """Write the profile `dev` and PLACE_FILE for this cluster, and make the profile the default. Returns the name of
    the previous default; None if there was none."""
    from tools.clikit.profiles import keep_file, write_profile

    endpoints = [place.api_url for place in layout.read_members()]
    ca_file = str(layout.ca_file) if layout.ca_file is not None else None
    before = write_profile(PROFILE, endpoints, *keys, make_default=True, ca_file=ca_file)
    keep_file(PLACE_FILE, os.fsencode(layout.data) + b"\n")
    return before


def _hand_back(ours: Path, other: Path | None, default: str | None) -> None:
    """Point the profile `dev` at the cluster in `other` if that runs. Otherwise, if `dev` is still the default profile,
    make `default` the default again; if that is None or `dev` itself, leave no default. Does nothing unless the profile
    still names the cluster in `ours`."""
    from tools.clikit.profiles import set_default

    if _named() != ours:
        return  # a cluster that was started later has the profile
    layout = load(other) if other is not None and other != ours and is_running(other) else None
    if layout is not None:
        _name(layout, layout.credentials())
    else:
        set_default(default if default != PROFILE else None, only_if=PROFILE)


def _named() -> Path | None:
    """The directory of the cluster for which the profile `dev` was last written, from PLACE_FILE; None if that file
    cannot be read. The profile itself may have been changed or removed since."""
    with suppress(OSError):
        return Path(os.fsdecode(config_path().with_name(PLACE_FILE).read_bytes().removesuffix(b"\n")))
    return None


def running_elsewhere() -> Path | None:
    """The directory of the dev cluster that the profile names; None if it is not running."""
    data = _named()
    return data if data is not None and is_running(data) else None
