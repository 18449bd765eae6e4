"""Deliberate failures in clusters that `atoll dev` runs: commands of the palette, such as "freeze peer-2"."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from peer.errors import AtollError
from tui.clean import clean
from tui.top import Top

if TYPE_CHECKING:
    from collections.abc import Callable

    from peer.client import AsyncClient

WAYS: Final = {
    "kill": ("Kill", "its process ends at once, as in a power cut"),
    "freeze": ("Freeze", "it keeps its connections but does not answer"),
    "cut": ("Cut off", "it runs, but nothing reaches it or leaves it"),
    "fill": ("Fill the disk of", "it cannot store anything more"),
    "corrupt": ("Flip bits on", "some of its stored data is damaged"),
}
BACK: Final = ("Bring back", "undo the deliberate failure")
FOR_ALL: Final = {
    "add": ("Add a peer", "start one more; it joins the ring"),
    "reset": ("Bring all back", "undo all deliberate failures"),
}


async def states(top: Top) -> dict[str, str]:
    """Ask the cluster for its deliberate failures: peer name -> state, which is "runs" without a failure.

    Empty if `atoll dev` does not run the cluster, or if the request fails, as it does with peers that are too old. Also
    empty if the UI is read-only or has no client.
    """
    client = top.source.client()
    if client is None or top.readonly:
        return {}
    try:
        answer = await client.faults()
    except AtollError:
        return {}
    return {str(one["name"]): str(one["state"]) for one in answer.get("peers", ())}


def commands(top: Top, known: Mapping[str, str]) -> Iterator[tuple[str, str, Callable[[], object]]]:
    """(name, explanation, callback) of each command: the failures for a peer that runs, "Bring back" for any other,
    then those of FOR_ALL. `known` is the result of `states`; if it is empty, there are no commands."""
    for name, state in known.items():
        ways = WAYS if state == "runs" else {"start": BACK}
        for verb, (words, says) in ways.items():
            yield f"{words} {clean(name)}", says, partial(_begin, top, verb, name)
    for verb, (words, says) in FOR_ALL.items() if known else ():
        yield words, says, partial(_begin, top, verb, None)


def _begin(top: Top, verb: str, name: str | None) -> None:
    """Send the command `verb` in a worker (`_do`), without asking the user. Does nothing without a client."""
    if (client := top.source.client()) is not None:
        top.run_worker(_do(top, client, verb, name), name=verb, exit_on_error=False)


async def _do(top: Top, client: AsyncClient, verb: str, name: str | None) -> None:
    """Send `verb` (a key of WAYS or FOR_ALL, or "start") for the peer `name` (None: for the cluster), and write the
    answer or the error to the journal."""
    try:
        top.say(clean(await client.break_peer(verb, name)), "warning")
    except AtollError as error:
        top.say(clean(str(error)), "error")
