"""`atoll node`, `ring` and `cluster`: the members, the ring and the cluster as one peer sees them."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, cast

import click

from atoll.base.display import size_text
from atoll.errors import Unavailable
from peer.base.reports.node_status import free_bytes
from peer.base.words import seconds_text, share_text, used_text
from tools.cli.cluster import ringchange
from tools.cli.cluster.rotate_key import rotate_key
from tools.cli.cluster.text import CHUNK_TITLES, chunk_cells
from tools.cli.cluster.text import epoch as epoch_text
from tools.clikit.candidates import objects, peers
from tools.clikit.common_options import connects, current, lists
from tools.clikit.exits import sentence
from tools.clikit.output import Column, emit, emit_one, print_table, write
from tools.clikit.session import connect, note, split_target

if TYPE_CHECKING:
    from atoll.client.sync import Client
    from peer.base.reports.records import NodeFacts, ObjectChunks

Row = Mapping[str, Any]
CHUNKS_SHOWN = 1000


NODE_COLUMNS = (
    Column("NAME", lambda row: f"{row.get('name', '?')}{' *' if row.get('self') else ''}"),
    Column("STATE", lambda row: str(row.get("state", "?"))),
    Column("RING", lambda row: str(row.get("ring", ""))),
    Column("ZONE", lambda row: str(row.get("zone", ""))),
    Column("API", lambda row: str(row.get("api_url") or "")),
    Column(
        "LAST SEEN", lambda row: "" if row.get("self") else seconds_text(row.get("last_heard_s")), right=True
    ),
    Column("USED", lambda row: used_text(row.get("used_bytes")), right=True),
    Column("FREE", lambda row: size_text(free_bytes(cast("NodeFacts", row))), right=True),
    Column("CAPACITY", lambda row: size_text(row.get("capacity_bytes")), right=True),
    Column("SHARE", lambda row: share_text(row.get("share")), right=True),
    Column("EPOCH", lambda row: epoch_text(row.get("epoch")), right=True),
    Column("FLAGS", lambda row: " ".join(row.get("flags") or ())),
)
DISK_COLUMN = Column("DISK", lambda row: str(row.get("disk", {}).get("path", "")))


@click.group()
def node() -> None:
    """List, drain and remove disks and machines. Each disk is run by one process, called a peer."""


@node.command("list")
@lists
@connects
def node_list() -> None:
    """List the peers, machine by machine (ZONE). `*` marks the one that answered."""
    with connect() as client:
        rows = [dict(peer.raw) for peer in client.nodes()]
    disks = [DISK_COLUMN] * any("disk" in row for row in rows)
    emit(rows, [*NODE_COLUMNS[:4], *disks, *NODE_COLUMNS[4:]], lambda row: str(row.get("name")))


@node.command("show")
@click.argument("name", shell_complete=peers)
@lists
@connects
def node_show(name: str) -> None:
    """Show one peer, by name or id. `self` means the peer that answers."""
    with connect() as client:
        peer = client.node(name)
    emit_one(peer.raw, peer.name, flattened(peer.raw))


for change in (ringchange.drain, ringchange.undrain, ringchange.remove, ringchange.set_node):
    node.add_command(change)


@click.group()
def ring() -> None:
    """Show and change how data is placed: replicas, erasure code, storage format. The ring says which peers store which
    part of the data."""


@ring.command("show")
@click.option(
    "--partitions", is_flag=True, help="Every partition with its owners, and the holders of its fragments."
)
@lists
@connects
def ring_show(partitions: bool) -> None:
    """Show how the partitions are divided among the peers."""
    with connect() as client:
        answer = client.ring()
    members = [str(member.get("name")) for member in answer.get("members", ())]
    owners: list[list[int]] = answer.get("owners", [])
    holders: list[list[int | None]] = answer.get("holders", [])
    if partitions:
        rows = [{"partition": i, "owners": [members[m] for m in row]} for i, row in enumerate(owners)]
        columns = [
            Column("PARTITION", lambda row: str(row["partition"]), right=True),
            Column("OWNERS", lambda row: " ".join(row["owners"])),
        ]
        for row, indexes in zip(rows, holders, strict=False):
            row["holders"] = [None if index is None else members[index] for index in indexes]
        if holders:
            columns.append(Column("HOLDERS", lambda row: " ".join(peer or "-" for peer in row["holders"])))
        emit(rows, columns, lambda row: str(row["partition"]))
        return
    lines = [
        ("epoch", epoch_text(answer.get("epoch"))),
        ("partitions", f"{len(owners)} (power {answer.get('partition_power')})"),
        ("replicas", str(answer.get("replicas"))),
        *([("code", answer["code"])] if "code" in answer else []),
        ("format level", str(answer.get("format_level", "?"))),
    ]
    if level := answer.get("upgrade_to"):
        lines.append(("upgrade", f"all peers read format level {level}"))
    shares = _shares(members, owners, holders)
    record = answer | {"partition_count": len(owners), "shares": shares}
    emit_one(record, epoch_text(answer.get("epoch")), lines)
    if current().output == "table":
        counts = ("partitions", "first", "seats") if holders else ("partitions", "first")
        print_table(
            [Column("MEMBER", str), *(Column(name.upper(), str, right=True) for name in (*counts, "share"))],
            [
                [row["member"], *(str(row[name]) for name in counts), share_text(row["share"])]
                for row in shares
            ],
        )


def _shares(members: list[str], owners: list[list[int]], holders: list[list[int | None]]) -> list[Row]:
    """How many partitions each member owns, owns first, and holds fragments of. With a code, its share is of the last."""
    held = [sum(row.count(i) for row in owners) for i in range(len(members))]
    first = [sum(row[:1] == [i] for row in owners) for i in range(len(members))]
    seats = [sum(i in row for row in holders) for i in range(len(members))]
    parts = seats if holders else held
    total = sum(parts) or 1
    return [
        {
            "member": name,
            "partitions": held[i],
            "first": first[i],
            "seats": seats[i],
            "share": parts[i] / total,
        }
        for i, name in enumerate(members)
    ]


@ring.command("lookup")
@click.argument("target", metavar="BUCKET/KEY", shell_complete=objects)
@lists
@connects
def ring_lookup(target: str) -> None:
    """Show which peers own a key, in the order of the ring. The chunks of a large object may be on other peers.

    With an erasure code, also show the fragments of its first 1,000 chunks, as INDEX:PEER. Without KEY, show the owners of
    the bucket's first shard.
    """
    bucket, key = split_target(target)
    with connect() as client:
        lookup = client.lookup(bucket, key or None)
        if key and lookup.get("coded") and current().output != "name":
            lookup |= _lookup_chunks(client, bucket, key)
    if current().output in ("json", "jsonl"):
        emit_one({"bucket": bucket, "key": key or None} | lookup, "", [])
        return
    if current().output == "table":
        emit_one(lookup, "", [("key", target), ("partition", str(lookup.get("partition")))])
    columns = [
        Column("OWNER", lambda row: str(row.get("name"))),
        Column("STATE", lambda row: str(row.get("state"))),
        Column("API", lambda row: str(row.get("api_url") or "")),
    ]
    emit(lookup.get("owners", []), columns, lambda row: str(row.get("name")))
    if current().output == "table" and "object" in lookup:
        _show_chunks(lookup["object"])


def _lookup_chunks(client: Client, bucket: str, key: str) -> Row:
    """The field `object` of a lookup, with up to CHUNKS_SHOWN chunks. Empty, with a note, if its head cannot be read."""
    try:
        stored = client.lookup(bucket, key, chunks=True)["object"]
        while stored and stored["next"] is not None and len(stored["chunks"]) < CHUNKS_SHOWN:
            more = client.lookup(bucket, key, chunks=True, after=stored["next"])["object"]
            if more is None or more["etag"] != stored["etag"]:
                break
            stored = more | {"chunks": stored["chunks"] + more["chunks"]}
    except Unavailable as problem:
        note(f"its chunks are not known: {sentence(problem)}")
        return {}
    return {"object": stored}


def _show_chunks(stored: ObjectChunks | None) -> None:
    write("")
    if stored is None or not stored["chunks"]:
        write(
            "There is no such object."
            if stored is None
            else "Its bytes are kept beside its head, by the owners."
        )
        return
    columns = [Column(title, str, right=title in CHUNK_TITLES[:3]) for title in CHUNK_TITLES]
    print_table(columns, [chunk_cells(chunk) for chunk in stored["chunks"]])
    if stored["next"] is not None:
        note(f"only the first {stored['next']:,} chunks are shown")


@ring.command("history")
@lists
@connects
def ring_history() -> None:
    """Show the last 1,000 versions (epochs) of the ring that the answering peer has seen, the newest last."""
    with connect() as client:
        rows = client.epochs()["epochs"]
    before = dict(zip(map(epoch_text, rows[1:]), rows, strict=False))

    def changed(row: Mapping[str, Any]) -> str:
        last = before.get(epoch_text(row))
        if last is None:
            return ""
        came, went = (set(row["members"]) - set(last["members"]), set(last["members"]) - set(row["members"]))
        words = [*(f"+{name}" for name in sorted(came)), *(f"-{name}" for name in sorted(went))]
        if row.get("aborted"):
            return " ".join([*words, "aborted"])
        for state in ("draining", "leaving"):
            if state in last:
                words += [f"{name}:{state}" for name in row.get(state, ()) if name not in last[state]]
        return " ".join(words)

    columns = [
        Column("EPOCH", epoch_text),
        Column("REPLICAS", lambda row: str(row["replicas"]), right=True),
        *[Column("CODE", lambda row: row.get("code", ""))] * any("code" in row for row in rows),
        Column("CHANGED", lambda row: row["changed"]),
        Column("MEMBERS", lambda row: " ".join(row["members"])),
    ]
    emit((row | {"changed": changed(row)} for row in rows), columns, epoch_text)


ring.add_command(ringchange.set_replicas)
ring.add_command(ringchange.set_code)
ring.add_command(ringchange.upgrade)
ring.add_command(ringchange.abort)
ring.add_command(rotate_key)


@click.group()
def cluster() -> None:
    """Show the cluster's identity and configuration."""


@cluster.command("show")
@lists
@connects
def cluster_show() -> None:
    """Show the cluster's id, ring version (epoch), configuration and health."""
    with connect() as client:
        info = client.cluster()
    shape = {key: value for key, value in info.raw.items() if key not in ("nodes", "reasons", "machines")}
    lines = flattened(shape)
    lines += [("reason", str(reason.get("message"))) for reason in info.raw.get("reasons", ())]
    if machines := info.raw.get("machines"):
        lines.append(("machines", " ".join(machine["name"] for machine in machines["each"])))
    lines.append(("peers", " ".join(peer.name for peer in info.nodes)))
    emit_one(info.raw, info.cluster_id, lines)


def flattened(row: Row, prefix: str = "") -> list[tuple[str, str]]:
    """Flatten a nested record into (name, text) pairs: {"a": {"b": 1}} becomes ("a.b", "1")."""
    lines: list[tuple[str, str]] = []
    for key, value in row.items():
        name = f"{prefix}{key}"
        if key == "epoch":
            lines.append((name, epoch_text(value)))
        elif isinstance(value, Mapping):
            lines += flattened(value, f"{name}.")
        elif isinstance(value, bool):
            lines.append((name, "yes" if value else "no"))
        elif isinstance(value, float):
            lines.append((name, f"{value:.4g}" if abs(value) < 1000 else f"{value:.1f}"))
        elif isinstance(value, list):
            lines.append((name, " ".join(map(str, value))))
        elif key.endswith("_bytes") and isinstance(value, int) and value >= 1024:
            lines.append((name, f"{value} ({size_text(value)})"))
        else:
            lines.append((name, "" if value is None else str(value)))
    return lines
