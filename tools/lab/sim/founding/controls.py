"""Negative controls of the founding of a cluster. Random faults show them."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from peer.runtime.machine import bootstrap
from peer.runtime.machine.bootstrap import Bootstrap, Offer
from tools.lab.sim.control import Control, Replaced, answering, by_name, wrapped
from tools.lab.sim.founding.world import run_machine_seed


def _control(name: str, breaks: str, *replaced: Replaced) -> Control:
    return Control(name, breaks, replaced, run_machine_seed, 3_000)


def _candidate(**changed: Any) -> Replaced:
    """Every machine founds as a `Candidate` with these fields."""
    return wrapped(
        Bootstrap, "__init__", lambda real, self, env, peers, me, say: real(self, env, peers, replace(me, **changed), say)
    )  # fmt: skip


def _offers_of_most(of_all: Callable[..., Any], answers: dict[Any, Any]) -> Any:
    offers = {entry: one for entry, one in answers.items() if isinstance(one, Offer)}
    return offers if 2 * len(offers) > len(answers) else of_all(answers)


async def _propose_nothing(ask: Callable[..., Any], self: Bootstrap, asked: dict[Any, Any]) -> Any:
    return {} if any(epoch for *_, epoch in asked.values()) else await ask(self, asked)


def _forget_accepted(real: Callable[..., Any], self: Bootstrap, *arguments: Any) -> Any:
    self._accepted = None
    return real(self, *arguments)


FOUNDING_CONTROLS = by_name(
    _control(
        "majority_founds", "most machines found a cluster while the one that knows the first is down (FOUND-3)",
        wrapped(bootstrap, "_offers_of_all", _offers_of_most),
    ),
    _control(
        "no_acceptance", "the lowest machine founds, is lost before the others hear of it, and founds again (FOUND-3)",
        wrapped(Bootstrap, "_ask", _propose_nothing),
    ),
    _control(
        "any_list", "a machine founds without one that the others wait for (FOUND-4)",
        Replaced(Bootstrap, "_list_mismatch", lambda *_: ""),
    ),
    _control(
        "any_terms", "the options of one machine win over those of the others (FOUND-4)",
        Replaced(Bootstrap, "_terms_mismatch", lambda *_: ""),
    ),
    _control(
        "accept_in_memory", "a crash makes a machine forget the founding to which it has agreed (FOUND-5)",
        _candidate(store_accepted=answering(None)),
    ),
    _control(
        "accept_another", "the lowest machine, back with empty disks, founds a second cluster (FOUND-6)",
        wrapped(Bootstrap, "_offer", _forget_accepted), wrapped(Bootstrap, "_on_proposal", _forget_accepted),
    ),
    _control(
        "no_ticket", "a late proposal splits the machines between two epochs, and none is founded (FOUND-7)",
        Replaced(Bootstrap, "_is_last_ticket", lambda *_: True),
    ),
    _control(
        "forget_member", "a machine whose disks are not mounted helps to found a second cluster (FOUND-8)",
        _candidate(may_bootstrap=True),
    ),
)  # fmt: skip
