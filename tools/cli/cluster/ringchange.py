"""`atoll node drain, undrain, remove, set` and `atoll ring set-replicas, set-code, upgrade, abort`: changes of the ring.

A command that moves data first shows how much, and asks. To remove a peer, its name must be typed, and to
keep fewer copies, their number.
"""

from collections.abc import Callable, Mapping
from typing import Any

import click

from atoll import __version__
from atoll.client.sync import Client
from atoll.errors import Conflict
from peer.base.words import counted
from peer.runtime.option import parse_size
from ring.levels import READS
from tools.clikit.candidates import peers, peers_and_machines
from tools.clikit.common_options import F, confirms, connects, current, lists
from tools.clikit.exits import UnsafeRefusal
from tools.clikit.output import Column, clean, emit_one, is_for_people, print_table, size_text, write
from tools.clikit.rules import COMMAND, needs
from tools.clikit.session import can_ask, confirm, connect, note

Answer = Mapping[str, Any]
Send = Callable[[Client, bool], Answer]


def _plan_options(command: F) -> F:
    plan = click.option("--plan", is_flag=True, help="Only show what would move.")
    return plan(confirms(lists(connects(command))))


@click.command()
@click.argument("name", shell_complete=peers_and_machines)
@_plan_options
def drain(name: str, plan: bool) -> None:
    """Begin to move all data off a peer or a machine. It stays a member, and serves its data until that has moved.

    NAME is a peer, or else a machine (zone) with all its peers; machine:NAME is always the machine.

    `atoll node list` shows "drained" when the peer is no longer needed. Then it can be stopped or removed. Draining is
    refused during another change of the ring, or if fewer active peers would be left than there are replicas, or
    fragments of an erasure code. The command shows the plan and asks first.
    """
    _change(lambda client, dry: client.change_node(name, "drain", plan=dry), f"Drain {name}?", plan)


@click.command()
@click.argument("name", shell_complete=peers_and_machines)
@_plan_options
def undrain(name: str, plan: bool) -> None:
    """Give a draining or leaving peer or machine its share of the data again.

    If its data is still moving away, that change is aborted.
    """
    _change(lambda client, dry: client.change_node(name, "undrain", plan=dry), f"Undrain {name}?", plan)


@click.command()
@click.argument("name", shell_complete=peers_and_machines)
@click.option(
    "--confirm", "typed", metavar="NAME", help="The name again, if there is no terminal to type it on."
)
@_plan_options
def remove(name: str, typed: str | None, plan: bool) -> None:
    """Remove a peer or a machine from the ring. You must type its name again or give --confirm, even with --yes.

    A running peer first moves its data to others, and is removed when that is done. A dead peer is removed at once, and
    its data is copied from other replicas. That is refused if the data has lost a majority of its replicas. A removed
    peer does not join again by itself. So also remove a dead peer that the cluster has already dropped.

    NAME is a peer, or else a machine (zone) with all its peers; machine:NAME is always the machine.
    """
    _change(
        lambda client, dry: client.change_node(name, "remove", plan=dry),
        "",
        plan,
        lambda _: _confirm_name(name, typed),
    )


@click.command("set")
@needs(COMMAND, "--capacity", "--zone")
@click.argument("name", shell_complete=peers)
@click.option("--capacity", metavar="SIZE", help="The size that sets its share of the data, as in 500GB.")
@click.option("--zone", metavar="ZONE", help="Its failure domain.")
@_plan_options
def set_node(name: str, capacity: str | None, zone: str | None, plan: bool) -> None:
    """Change a peer's capacity or zone. Data moves to where it then belongs."""
    wanted: dict[str, Any] = {}
    if capacity is not None:
        wanted["capacity_bytes"] = parse_size(capacity, "--capacity")
    if zone is not None:
        wanted["zone"] = zone
    _change(lambda client, dry: client.change_node(name, "set", wanted, plan=dry), f"Change {name}?", plan)


@click.command("set-replicas")
@click.argument("replicas", type=click.IntRange(1, 16))
@_plan_options
def set_replicas(replicas: int, plan: bool) -> None:
    """Change how many copies of each object are kept. You cannot raise it above the number of active peers that are up.

    Afterwards the number no longer rises by itself when disks are added. The command shows the losses that the data
    survives, before and after. To keep fewer copies, you must type their number again, or give --yes.
    """
    send: Send = lambda client, dry: client.set_replicas(replicas, plan=dry)  # noqa: E731
    question = f"Keep {counted(replicas, 'copy', 'copies')} of everything?"

    def ask_user(planned: Answer) -> None:
        is_fewer = _has_comparison(planned) and replicas < planned["outlook"]["before"]["replicas"]
        if not is_fewer or current().yes or not can_ask():
            confirm(question)
            return
        prompt = f"{question} Type {replicas} to delete the other copies"
        if click.prompt(prompt, default="", show_default=False, err=True) != str(replicas):
            raise UnsafeRefusal("not confirmed, so nothing was done")

    _change(send, question, plan, ask_user)


@click.command("set-code")
@click.argument("code", nargs=-1, required=True, metavar="auto|K+M|off")
@_plan_options
def set_code(code: tuple[str, ...], plan: bool) -> None:
    """Store large chunks as K data and M parity fragments, of which any K restore them, instead of as copies.

    4+2 takes 1.5 times the bytes and needs 6 disks. It survives the loss of 1 disk with three replicas, and of 2 with
    five, because metadata needs a majority of its copies. `auto` chooses an erasure code for the present disks, once; `off`
    returns to copies. Stored data is recoded in the background while clients work. The command shows usable space and
    the losses survived, before and after, and asks first.
    """
    wanted = " ".join(code)

    def send(client: Client, dry: bool) -> Answer:
        nonlocal wanted
        answer = client.set_code(wanted, plan=dry)
        if _has_comparison(answer):  # apply the code that the plan for `auto` showed
            wanted = answer["outlook"]["after"]["code"] or "off"
        return answer

    _change(send, "Make this change?", plan)


@click.command()
@_plan_options
def upgrade(plan: bool) -> None:
    """Use the newest storage format now. Otherwise the ring does so by itself, a week after the last peer was upgraded.

    It is refused until all peers, even dead ones, are known to read the new format. After the upgrade, no peer can go
    back to the earlier version.
    """

    def send(client: Client, dry: bool) -> Answer:
        answer = client.upgrade_ring(plan=dry)
        if dry and answer.get("change") in [f"format level {level}" for level in range(READS)]:
            _check_versions(client)
        return answer

    _change(send, "Upgrade the ring? No peer can go back to an earlier version then.", plan)


def _check_versions(client: Client) -> None:
    """An older peer knows only its own format level, so it would treat a half-done upgrade as complete."""
    nodes = client.nodes()
    behind = [node.name for node in nodes if str(node.raw.get("version")).partition("+")[0] != __version__]
    if len(behind) < len(nodes):
        raise Conflict(
            f"these peers do not run version {__version__} yet: {', '.join(behind)}; upgrade them, then try again",
            code="OldVersion",
        )
    note(f"warning: no peer runs version {__version__} yet, so its format level {READS} stays unused")


@click.command()
@confirms
@lists
@connects
def abort() -> None:
    """Cancel the change of the ring that is in progress, and return to the ring before it."""
    with connect() as client:
        ring = client.ring()
        if ring["epoch"]["kind"] != "joint":
            raise Conflict("no change of the ring is under way; nothing was done", code="NoChangeUnderWay")
        change = _describe_change(ring)
        confirm(f"Cancel the change of the ring ({clean(change)})?")
        answer = client.abort_change()
    if answer["epoch"]["number"] != ring["epoch"]["number"] + 1:  # the ring has changed since it was read
        change = "the change that was under way; see `atoll ring history`"
    lines = [("cancelled", change), ("ring", "as before that change")]
    emit_one(answer | {"cancelled": change}, str(answer.get("change")), lines)


def _describe_change(ring: Answer) -> str:
    before, owners = ring["before"], ring["owners"]
    old, new = ({ring["members"][i]["name"] for row in table for i in row} for table in (before, owners))
    words = [f"moving data to {' and '.join(sorted(new - old))}"] * bool(new - old)
    words += [f"moving all data off {' and '.join(sorted(old - new))}"] * bool(old - new)
    if len(before[0]) != len(owners[0]):
        words.append(f"going from {len(before[0])} to {len(owners[0])} copies")
    moved = sum(set(old_row) != set(new_row) for old_row, new_row in zip(before, owners, strict=True))
    return ", ".join(words) or f"giving {counted(moved, 'partition')} other owners"


def _change(send: Send, question: str, plan: bool, ask_user: Callable[[Answer], None] | None = None) -> None:
    """Show what a change of the ring would move. Unless `plan` is set, confirm it and apply it.

    `send(client, dry)` sends the request, which with `dry` changes nothing.
    `ask_user`, if given, gets the plan and replaces the `question`.
    """

    def apply(client: Client) -> Answer:
        ask_user(planned) if ask_user is not None else confirm(question)
        return send(client, False)

    with connect() as client:
        planned = send(client, True)
        if is_for_people():
            note(_sentence(planned, with_figures=bool(planned.get("bytes"))))
            _note_outlook(planned)
            _show_outcome(planned if plan else apply(client))
        elif plan:
            _show_record(planned)
            _note_outlook(planned)
        else:
            note(_sentence_for_scripts(planned))
            _note_outlook(planned)
            _show_record(apply(client))


def _note_outlook(planned: Answer) -> None:
    if _has_comparison(planned):
        note("\n".join(_comparison(planned["outlook"])))
    for warning in filter(None, map(planned.get("outlook", {}).get, ("overfull", "afterwards"))):
        note(warning)


def _confirm_name(name: str, typed: str | None) -> None:
    """The user must repeat the name, at a prompt or with --confirm (`typed`). --yes is not enough."""
    if typed is None:
        if not can_ask():
            raise UnsafeRefusal(f"cannot ask here, so nothing was done; give --confirm {name}")
        typed = click.prompt(f"Type {name} to remove it", default="", show_default=False, err=True)
    if typed != name:
        raise UnsafeRefusal(f"{typed!r} is not {name!r}, so nothing was done")


def _sentence_for_scripts(answer: Answer) -> str:
    """For plain copies, scripts expect the figures even if no chunk moves."""
    amount = answer.get("bytes") if _has_code(answer) else answer.get("copies")
    return _sentence(answer, with_figures=bool(amount))


def _sentence(answer: Answer, *, with_figures: bool) -> str:
    copies, size = answer.get("copies", 0), size_text(answer.get("bytes"))
    if not with_figures:
        what = "only metadata and small objects move" if copies else "nothing has to move"
        return f"{answer.get('change')}: {what}"
    if _has_code(answer):
        return f"{answer.get('change')}: about {size} to write, in {answer.get('partitions')} partitions"
    return (
        f"{answer.get('change')}: {answer.get('partitions')} partitions get a new owner, about {size} to copy"
    )


def _has_comparison(answer: Answer) -> bool:
    return "after" in answer.get("outlook", {})


def _has_code(answer: Answer) -> bool:
    return _has_comparison(answer) and any(answer["outlook"][when]["code"] for when in ("before", "after"))


def _comparison(outlook: Answer) -> list[str]:
    """The lines of a table: the ring before and after a change."""
    rows = [("", "stored as", "usable space", "data survives the loss of")]
    for title, terms in (("now", outlook["before"]), ("afterwards", outlook["after"])):
        form = terms["code"] or counted(terms["replicas"], "copy", "copies")
        rows.append((title, form, size_text(terms["usable_bytes"]), terms["survives"]))
    lines = [clean(f"{title:<10}  {form:<9}  {size:>12}  {survives}") for title, form, size, survives in rows]
    size = outlook["stored_bytes"]
    return ["", *lines, "", f"About {size_text(size)} are stored." if size else "No chunks are stored yet."]


def _show_outcome(answer: Answer) -> None:
    if not answer.get("applied"):
        write("This is only the plan. Nothing was changed.")
    elif answer.get("copies") or answer.get("bytes") or answer["epoch"]["kind"] == "joint":
        write("The change has begun, and goes on in the background. `atoll status` shows its progress.")
    else:
        write("Done.")
    if answer.get("bytes"):
        _show_receivers(answer)


def _show_record(answer: Answer) -> None:
    lines = [("change", str(answer.get("change"))), ("applied", "yes" if answer.get("applied") else "no")]
    lines += [("partitions", str(answer.get("partitions"))), ("to copy", size_text(answer.get("bytes")))]
    emit_one(answer, str(answer.get("change")), lines)
    if current().output == "table" and (answer.get("bytes") or not _has_code(answer)):
        _show_receivers(answer)


def _show_receivers(answer: Answer) -> None:
    if rows := answer.get("nodes"):
        columns = [Column("TO", str), Column("COPIES", str, right=True), Column("BYTES", str, right=True)]
        cells = [[str(r["name"]), str(r["copies"]), size_text(r["bytes"])] for r in rows]
        if "fragments" in answer:
            columns.insert(2, Column("FRAGMENTS", str, right=True))
            cells = [[*line[:2], str(r["fragments"]), line[2]] for line, r in zip(cells, rows, strict=True)]
        print_table(columns, cells)
