"""Deliberate failures in clusters that `atoll dev` runs: commands of the palette, such as "freeze peer-2"."""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from atoll.errors import AtollError
from tui.clean import clean
from tui.top import Top

if TYPE_CHECKING:
    from collections.abc import Callable

    from atoll.client import AsyncClient

FAULTS: Final = {
    "kill": ("Kill", "its process ends at once, as in a power cut"),
    "freeze": ("Freeze", "it keeps its connections but does not answer"),
    "cut": ("Cut off", "it runs, but nothing reaches it or leaves it"),
    "fill": ("Fill the disk of", "it cannot store anything more"),
    "corrupt": ("Flip bits on", "some of its stored data is damaged"),
}
UNDO: Final = ("Bring back", "undo the deliberate failure")
FOR_ALL: Final = {
    "add": ("Add a peer", "start one more; it joins the ring"),
    "reset": ("Bring all back", "undo all deliberate failures"),
}


async def states(top: Top) -> dict[str, str]:
    """Ask the cluster for its deliberate failures: peer name -> state, which is "runs" without a failure.

    Empty if `atoll dev` does not run the cluster, if the request fails, or if the UI is read-only or has no client.
    """
    client = top.source.client()
    if client is None or top.readonly:
        return {}
    try:
        answer = await client.faults()
    except AtollError:
        return {}
    return {str(peer["name"]): str(peer["state"]) for peer in answer.get("peers", ())}


def commands(top: Top, known: Mapping[str, str]) -> Iterator[tuple[str, str, Callable[[], object]]]:
    """(name, help, callback) of each command. `known` is the result of `states`; if it is empty, there are none."""
    for name, state in known.items():
        faults = FAULTS if state == "runs" else {"start": UNDO}
        for verb, (label, help_text) in faults.items():
            yield f"{label} {clean(name)}", help_text, partial(_start, top, verb, name)
    for verb, (label, help_text) in FOR_ALL.items() if known else ():
        yield label, help_text, partial(_start, top, verb, None)


def _start(top: Top, verb: str, name: str | None) -> None:
    if (client := top.source.client()) is not None:
        top.run_worker(_send(top, client, verb, name), name=verb, exit_on_error=False)


async def _send(top: Top, client: AsyncClient, verb: str, name: str | None) -> None:
    """Send `verb` for the peer `name` (None: for the cluster), and write the answer or the error to the journal."""
    try:
        top.say(clean(await client.break_peer(verb, name)), "warning")
    except AtollError as error:
        top.say(clean(str(error)), "error")
