"""The first epoch of a cluster that `atoll serve` founds, with the code of `--code`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache

from peer.errors import Invalid, invalid_argument
from peer.runtime import join
from peer.runtime.settings import PeerConfig
from ring.changes import ChangeRefused
from ring.epoch import Epoch
from ring.hashing import MIN_PARTITION_POWER
from ring.members import Member
from ring.wishes import AUTO, OFF, with_wish


def first_epoch(config: PeerConfig, code: str, members: Sequence[Member]) -> Epoch:
    """Raises Invalid if the code does not suit these disks and options. AUTO founds with copies then."""
    epoch = join.founding_epoch(config, *members, grows=True)
    try:
        return replace(with_wish(epoch, code or OFF), number=epoch.number)
    except ChangeRefused as error:
        if code == AUTO:
            return epoch
        cause = str(error).partition(";")[0]  # what follows is the remedy for a cluster that exists
        raise invalid_argument(
            f"no cluster is founded with --code {code}: {cause}. Change disks or options; or leave out --code, and run"
            " `atoll ring set-code` later"
        ) from None


@lru_cache(maxsize=4)
def code_problem(config: PeerConfig, code: str, disks: int) -> str:
    """Why `first_epoch` would refuse so many disks; "" if it would not."""
    if code not in ("", OFF, AUTO):
        members = [join.member_of(config, f"{number:016x}", 1) for number in range(disks)]
        try:
            first_epoch(replace(config, partition_power=MIN_PARTITION_POWER), code, members)
        except Invalid as error:
            return str(error)
    return ""


def unheeded(code: str, present: str) -> str:
    """A warning if `--code` is not what the cluster has. `present`: its code, "" for none."""
    if not code or code == (present or OFF) or (code == AUTO and present):
        return ""
    has = f"has the code {present}" if present else "keeps copies"
    return f"the cluster {has}, and --code counts only at its founding; to change that: `atoll ring set-code {code}`"
