"""Builds the first epoch of a cluster that `atoll serve` creates. `code` is `MachineConfig.code`."""

from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache

from atoll.errors import Invalid, invalid_argument
from peer.runtime import join
from peer.runtime.settings import PeerConfig
from ring.changes import ChangeRefused
from ring.epoch import Epoch
from ring.hashing import MIN_PARTITION_POWER
from ring.members import Member
from ring.wishes import AUTO, OFF, with_code_choice


def first_epoch(config: PeerConfig, code: str, members: Sequence[Member]) -> Epoch:
    """Raises Invalid if the code does not suit these disks and options. With `auto` it falls back to plain copies."""
    epoch = join.founding_epoch(config, *members, grows=True)
    try:
        # `with_code_choice` returns the next epoch, but this must stay the first.
        return replace(with_code_choice(epoch, code or OFF), number=epoch.number)
    except ChangeRefused as error:
        if code == AUTO:
            return epoch
        cause = str(error).partition(";")[0]  # the rest is a remedy for an existing cluster
        raise invalid_argument(
            f"no cluster is founded with --code {code}: {cause}. Change disks or options; or leave out --code, and run"
            " `atoll ring set-code` later"
        ) from None


@lru_cache(maxsize=4)
def code_problem(config: PeerConfig, code: str, disk_count: int) -> str:
    """Return why `first_epoch` would refuse this number of disks, or "" if it would not."""
    if code not in ("", OFF, AUTO):
        members = [join.member_of(config, f"{number:016x}", 1) for number in range(disk_count)]
        try:
            first_epoch(replace(config, partition_power=MIN_PARTITION_POWER), code, members)
        except Invalid as error:
            return str(error)
    return ""
