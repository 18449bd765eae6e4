"""`atoll encryption`: encryption at rest."""

from typing import Any

import click

from tools.clikit.common_options import connects, lists
from tools.clikit.output import emit_one
from tools.clikit.recovery_kit import RENEW_ADVICE
from tools.clikit.session import connect, note

STAYS_SEALED = (
    "keep the master key: encrypted buckets need it, and the data disks stay sealed. They start only with it, or with a"
    " plain copy of the cluster key as --cluster-key-file. If you have no such copy, `atoll ring rotate-key --help` says"
    " how to replace the cluster key with one of your own"
)


@click.group()
def encryption() -> None:
    """Encryption at rest: master keys and new buckets. To encrypt a single bucket, use `atoll bucket set BUCKET
    --encrypt`."""


@encryption.command()
@lists
@connects
def status() -> None:
    """Show whether new buckets are encrypted, which peers have the master key, and whether older objects are still to be
    encrypted."""
    with connect() as client:
        _show(client.encryption())


@encryption.command()
@lists
@connects
def on() -> None:
    """Encrypt all new buckets. Every peer needs the master key."""
    with connect() as client:
        _show(client.encryption(new_buckets=True))
    note(RENEW_ADVICE)


@encryption.command()
@lists
@connects
def off() -> None:
    """Stop encrypting new buckets. Buckets that are encrypted stay so.

    The data disks stay sealed, and need the master key or a plain copy of the cluster key to start.
    """
    with connect() as client:
        _show(client.encryption(new_buckets=False))
    note(STAYS_SEALED)


@encryption.command()
@connects
def rotate() -> None:
    """Encrypt the keys of all buckets with the newest master key.

    First put the new master key above the old one in the key file of each peer. No data is rewritten. Remove the old
    key from the files only when this command has succeeded. It does not check the keys of peers that do not answer.
    """
    with connect() as client:
        sealed = client.rotate_master()
    note(f"{sealed} keys were encrypted with the newest master key; the older ones are no longer needed")
    note(RENEW_ADVICE)


def _show(state: dict[str, Any]) -> None:
    master = state.get("master")
    lines = [
        ("new buckets", "encrypted" if state.get("new_buckets") else "plain"),
        ("master key", str(master or "none is in use")),
    ]
    lines += [(str(node["name"]), _peer_text(node, master)) for node in state.get("nodes", ())]
    if master:
        unchecked = ", ".join(node["name"] for node in state["nodes"] if not node.get("checked"))
        unsure = f"some may be plain: not checked yet by {unchecked}; `atoll repair start upkeep` checks now"
        lines.append(("older objects", unsure if unchecked else "none is plain in an encrypted bucket"))
    emit_one(state, "on" if state.get("new_buckets") else "off", lines)


def _peer_text(node: dict[str, Any], master_id: str | None) -> str:
    if not node.get("answered"):
        return "did not answer"
    masters = node.get("masters") or ()
    if not masters:
        return f"no master key{': ' if node.get('problem') else ''}{node.get('problem') or ''}"
    text = "has the master key" if master_id in masters else f"has {' '.join(masters)}"
    if rewritten := node.get("rewritten"):
        text += f"; has encrypted {rewritten:,} older objects"
    if left := node.get("left"):
        text += f"; at least {left:,} are left"
    return text
