"""Words the advice to bring back, remove or add peers that has no steps. `verdict.peer_remedies` chooses it.

`dev_peers` are the names of the peers to start, if `atoll dev` runs them. `removal` is the argument of `atoll node remove`,
if the cluster can go on without that peer or machine.
"""

from collections.abc import Sequence
from shlex import quote
from typing import Final, Literal

from peer.health.status.faults.advice import GIVE_SAME_OPTIONS, Advice
from peer.health.status.faults.codes import usual_remedy
from peer.health.status.faults.peers import OldVersion

IfLost = Literal["remove", "add_disk", "await_change", "remove_with_risk"]
"""What to do first if a peer's disk is lost."""
_SEE_MANUAL: Final = 'see "A lost majority" in docs/troubleshoot.md.'

# --- a peer or machine is down, and the others have a majority


def start_again(name: str, *, removal: str = "", dev_peers: Sequence[str] = ()) -> Advice:
    text = f"Start {name} again{_dev_commands(dev_peers)}."
    return Advice(text=f"{text} {_offer_removal(removal)}" if removal else text)


def start_or_replace(name: str, replace_command: str) -> Advice:
    replace = f"If its disk is lost, start a new peer in its place: `{replace_command}`. {GIVE_SAME_OPTIONS}."
    return Advice(text=f"Start {name} again. {replace}")


def give_disk_back(name: str, machine: str, if_lost: IfLost) -> Advice:
    alternative = {
        "remove": _offer_removal(name),
        "add_disk": "If it is lost, add an empty disk; status then says how to remove the old one.",
        "await_change": "If it is lost, wait until the ring has changed; status then says how to remove it.",
        "remove_with_risk": f"Only if it is lost for good: `atoll node remove {quote(name)}`.",
    }[if_lost]
    return Advice(text=f"Give the disk of {name} to Atoll on {machine} again. {alternative}")


def _offer_removal(removal: str) -> str:
    return f"If it will not return: `atoll node remove {quote(removal)}`."


def _dev_commands(dev_peers: Sequence[str]) -> str:
    return ": " + ", ".join(f"`atoll dev start {quote(name)}`" for name in dev_peers) if dev_peers else ""


# --- the majority is lost


def regain_majority(
    missing: str, *, by_machine: bool, dev_peers: Sequence[str], is_one_enough: bool
) -> Advice:
    enough = " One of them is enough." if is_one_enough else ""
    start = f"{_start_verb(by_machine)} {missing}{_dev_commands(dev_peers)}."
    return Advice(text=f"{start}{enough} If that cannot be done, {_SEE_MANUAL}")


def upgrade_for_majority(outdated: Sequence[str], down: str, *, by_machine: bool) -> Advice:
    upgrade = usual_remedy(OldVersion.code, outdated)
    return Advice(text=f"{upgrade} {_start_verb(by_machine)} {down}." if down else upgrade)


def regain_majority_after_rollback(down: str) -> Advice:
    first = f"Bring back {down}, or" if down else "To go on,"
    return Advice(text=f"A peer that was rolled back does not vote. {first} {_SEE_MANUAL}")


def _start_verb(by_machine: bool) -> str:
    return "Bring back" if by_machine else "Start"


# --- there are too few peers

ADD_DEV_PEER: Final = Advice(text="Start another peer: `atoll dev add`.")


def start_another_peer(join_command: str) -> Advice:
    return Advice(text=f"Start another peer: `{join_command}`. {GIVE_SAME_OPTIONS}.")
