"""The steps that an operator should take, in a form for programs. `peer.health.status.faults.advice` words them."""

from typing import Literal, TypedDict

from peer.base.shapes import Count

Action = Literal[
    "wait",
    "run",
    "start",
    "start_empty",
    "restart",
    "connect",
    "check_line",
    "check_mtu",
    "mount",
    "remount",
    "revive",
    "clone",
    "replace",
    "drop",
    "free",
    "raise_capacity",
    "delete",
    "add_disks",
    "add_machine",
    "add_backup",
    "give_key",
    "renew",
    "recover",
    "restore",
]


class Details(TypedDict, total=False):
    machine: str
    path: str
    """The path of a disk of `machine`."""
    backup: str
    """The backup whose disk is meant, in place of `path`."""
    command: str
    count: Count
    bytes: Count
    """The least size of each disk, or how much to free."""
    purpose: str
    """For `run`, what the command does; for `wait`, what to wait for; for the other steps, a remark."""
    otherwise: str
    """The case for which this step and the next ones replace all earlier ones, such as `the disk is broken`."""
    service: bool
    """Whether `machine` runs Atoll as the service that `atoll setup` makes."""


class Step(Details):
    do: Action
