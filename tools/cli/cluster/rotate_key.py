"""`atoll ring rotate-key`: replaces the cluster key."""

from typing import Any

import click

from atoll.errors import AtollError, Conflict
from peer.base.remedies import NEW_KEY_ADVICE
from tools.clikit.common_options import confirms, connects, lists
from tools.clikit.exits import PARTLY, REFUSED
from tools.clikit.output import count_text, emit_one
from tools.clikit.recovery_kit import RENEW_ADVICE
from tools.clikit.session import confirm, connect, note

_CA_ADVICE = (
    "clients of `--tls auto` need the ca.pem that the peers have now, with both authorities"
    " (on each server, `sudo atoll setup` gives it to root's profile)"
)
_NO_NEW_KEY = f"the cluster key was NOT replaced, because no peer has a new one; {NEW_KEY_ADVICE}"
_WITHDRAW_ADVICE = (
    "the peers accept the new key from now on, even if you remove its line. To withdraw it, write another new key at the"
    " top, and replace the key with that"
)


@click.command("rotate-key")
@click.option(
    "--plan", is_flag=True, help="Only check that the peers have the new key, and update their ca.pem."
)
@confirms
@lists
@connects
def rotate_key(plan: bool) -> int:
    """Replace the cluster key, while clients work.

    First write the new key above the old one on every machine, in the file of --cluster-key-file. If Atoll runs without
    that option, put a copy of a disk's cluster.key outside the data disks, and restart Atoll with it as that file.
    Without a master key, you can edit cluster.key on every disk instead.

    If the command is interrupted, leave both lines and run it again. The exit code is 7 if a peer was down, and 6 if
    there was no new key and nothing to finish.
    """
    with connect() as client:
        planned = client.rotate_cluster_key(plan=True)
    if plan:
        _show(planned, "is ready to be used" if planned["new"] else "is in use; the peers have no newer one")
        if not planned["new"]:
            note(_NO_NEW_KEY)
            return REFUSED
        note(f"before you replace the key, {_CA_ADVICE}")
        note(_WITHDRAW_ADVICE)
        return 0
    if planned["new"]:
        away = (
            f" {', '.join(planned['away'])} cannot come back without the new key." if planned["away"] else ""
        )
        confirm(f"The cluster key will be replaced. Temporary keys end, and {_CA_ADVICE}.{away} Go on?")
    done = _rotate()
    done["new"] |= planned["new"] and planned["key"] == done["key"]  # the request may have been repeated
    _show(done, "is in use now" if done["new"] else "was in use already; the peers have no newer one")
    if done["away"]:
        note(
            "peers that are away accept the old key until you restart them with both keys in the file of"
            " --cluster-key-file, the new one above the old one"
        )
    if done["unreadable"]:
        note(
            f"the secrets of {count_text(done['unreadable'], 'record')} open with no key that this cluster has had"
        )
    if not (done["new"] or done["resealed"]):
        note(f"{_NO_NEW_KEY}. If you meant to finish a replacement, no secret was left to seal again")
        return REFUSED
    note(
        "remove the old line from the file of --cluster-key-file, and replace your copy of cluster.key. If an old disk"
        " may be in other hands, run `atoll key root --replace` now"
    )
    note(RENEW_ADVICE)
    return PARTLY if done["away"] or done["unreadable"] else 0


def _rotate() -> dict[str, Any]:
    try:
        with connect() as client:  # a new connection, because ca.pem may have changed
            done = client.rotate_cluster_key()
            while done["next"] is not None:
                more = client.rotate_cluster_key(start=done["next"])
                done |= {name: done[name] + more[name] for name in ("resealed", "unreadable")}
                done["next"] = more["next"]
            return done
    except AtollError as problem:
        if not isinstance(problem, Conflict):
            note("the new key may be in use already: leave both lines in the files, and run this again")
        raise


def _show(answer: dict[str, Any], state: str) -> None:
    lines = [("cluster key", f"{answer['key']} {state}")]
    lines += [("sealed again", count_text(answer["resealed"], "record"))] if answer["resealed"] else []
    lines += [("away", ", ".join(answer["away"]))] if answer["away"] else []
    emit_one({name: value for name, value in answer.items() if name != "next"}, answer["key"], lines)
