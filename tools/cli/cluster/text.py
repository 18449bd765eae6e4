"""Describes the state of a cluster in plain sentences, for the heads of tables, screen readers and logs. Pure functions."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from atoll.base.display import size_text
from atoll.client.model import parse_time
from peer.base.reports.cluster_status import is_only_moving, repeats_tolerance
from peer.base.reports.node_status import DOWN_WORDS, fragments_to_show, free_bytes
from peer.base.words import counted, rate_text, seconds_text, share_text, used_text
from tools.clikit.output import time_text

if TYPE_CHECKING:
    from peer.base.reports.records import (
        Chunk,
        ChunkCopy,
        Cluster,
        Fragment,
        Machine,
        Node,
        Reason,
        Worker,
    )

TITLES = ("MACHINE, DISK", "PEER", "STATE", "USED", "FREE", "SHARE", "API")
CHUNK_TITLES = ("CHUNK", "PARTITION", "SIZE", "STORED AS", "WHERE")


def verdict(cluster: Cluster) -> str:
    """The verdict, and how many more failures are tolerated now."""
    return f"{cluster['verdict']}: {cluster['summary']['tolerance']}"


def _headline(cluster: Cluster) -> str:
    return f"moving: {cluster['summary']['tolerance']}" if is_only_moving(cluster) else verdict(cluster)


def scrubbed(cluster: Cluster, *, for_people: bool = False) -> str:
    """When all stored data was last verified."""
    ended = cluster["losses"]["scrubbed"]
    if for_people and not ended:  # normal in a new cluster, but it reads like a fault
        return ""
    return f"Last scrub: {f'ended {time_text(parse_time(ended))}' if ended else 'not every peer has finished one yet'}."


def round_trips(cluster: Cluster) -> str:
    """The round trips between machines; "" unless some are far apart."""
    report = cluster.get("round_trips")
    return report["message"] if report and report["far"] else ""


def redundancy(cluster: Cluster) -> str:
    """The sentence that says whether all objects have all replicas."""
    return cluster["redundancy"]["message"]


def coding(cluster: Cluster) -> str:
    """What may fail under a code, and the progress of recoding; "" without a code."""
    return cluster["coding"]["message"] if "coding" in cluster else ""


def offer(cluster: Cluster) -> str:
    """The offer of five replicas, with their costs; "" if none is made."""
    return cluster["coding"].get("offer", "") if "coding" in cluster else ""


def space(cluster: Cluster, before: str = "code ") -> str:
    """How much more fits; with a code also what is stored, and the bytes that wait for it. "" if nothing is known."""
    room = cluster["room"]["message"] if "room" in cluster else ""
    if "coding" not in cluster:
        return room
    stats = cluster["coding"]
    parts = [
        f"{before}{stats['code'] or 'off'}: {used_text(stats['used_bytes'])} stored{room and f', {room}'}"
    ]
    if stats["copy_bytes"]:
        parts.append(f"{size_text(stats['copy_bytes'])} are still copies")
    if stats["moving_bytes"]:
        parts.append(f"{size_text(stats['moving_bytes'])} of fragments are misplaced")
    return "; ".join(parts)


def chunk_cells(chunk: Chunk) -> list[str]:
    copies, shown = chunk["copies"], fragments_to_show(chunk)
    held = sum(bool(copy["holds"]) for copy in copies)
    word = chunk["standing"]["word"] if "standing" in chunk else counted(held, "copy", "copies")
    where = [
        *(copy["name"] + _absence_suffix(copy) for copy in copies if copy["holds"] or held or not shown),
        *map(_fragment, shown),
    ]
    return [str(chunk["index"] + 1), str(chunk["partition"]), size_text(chunk["size"]), word, " ".join(where)]


def _fragment(fragment: Fragment) -> str:
    if (node := fragment["node"]) is None:
        return f"{fragment['index']}:(vacant)"
    return f"{fragment['index']}:{node['name']}" + (
        f"(misplaced,k={fragment['k']})" if fragment["misplaced"] else _absence_suffix(node)
    )


def _absence_suffix(copy: ChunkCopy) -> str:
    if copy["holds"] is None:
        return "(silent)" if copy["state"] == "alive" else f"({state(copy['state'])})"
    return "" if copy["holds"] else "(missing)"


def coded(reason: Reason) -> str:
    """A reason or warning with its code, which docs/internals/health.md explains."""
    return f"{reason['message']} ({reason['code']})"


def partitions(cluster: Cluster) -> str:
    words = "partitions: {full} of {total} healthy, {degraded} {state}, {unavailable} unavailable"
    return words.format(**cluster["partitions"], state="moving" if is_only_moving(cluster) else "degraded")


def epoch(value: object) -> str:
    """An epoch as `generation.number`, followed by "joint" while the ring is being changed. "?" if it is missing."""
    if isinstance(value, Mapping):
        kind = "" if value.get("kind") in (None, "final") else f" {value['kind']}"
        return f"{value.get('generation', 0)}.{value.get('number', '?')}{kind}"
    return ".".join(map(str, value)) if isinstance(value, list) else "?"


def ring(cluster: Cluster) -> str:
    level = cluster.get("format_level")
    return epoch(cluster.get("epoch")) + (f", format level {level}" if level else "")


def upgrade(cluster: Cluster) -> str:
    """When the ring will raise its format level, or who prevents that; "" if it has the newest level."""
    pending = cluster.get("pending_level")
    if pending is None:
        return ""
    if pending["waits_for"]:
        return f"format level {pending['level']} waits for the upgrade of {', '.join(pending['waits_for'])}"
    when = f"in {seconds_text(pending['left_s'])}" if pending["left_s"] else "soon"
    return f"format level {pending['level']} begins {when}, or with `atoll ring upgrade`; then no peer can go back"


def summary(cluster: Cluster, *, for_people: bool = False) -> Iterator[str]:
    """The lines that `atoll status` prints above its table.

    `for_people` leaves out the lines that repeat the title or an answer, and that scripts may search for.
    """
    overview = cluster["summary"]
    yield f"{overview['title']}. {overview['told']}"
    yield ""
    rows = [(entry["question"], entry["answer"], entry["because"]) for entry in overview["answers"]]
    columns = [max(map(len, texts)) for texts in zip(*rows, strict=True)]
    yield from ("  ".join(map(str.ljust, cells, columns, strict=False)).rstrip() for cells in rows)
    yield ""
    faults = {reason["code"] for reason in cluster["reasons"]}
    later = {
        remedy["remedy"]
        for remedy in overview["remedies"][1:]
        if not (remedy.keys() & {"machine", "steps"} or remedy["code"] in faults)
    }
    later -= {remedy["remedy"] for remedy in overview["remedies"][:1]}
    yield from (f"To do: {line}" for line in overview["advice"] if line not in later)
    yield from filter(None, [space(cluster), scrubbed(cluster, for_people=for_people), round_trips(cluster)])
    yield from (f"backup {backup['name']}: {backup['message']}" for backup in cluster.get("backups", ()))
    warnings = [warning for warning in cluster["warnings"] if not (for_people and repeats_tolerance(warning))]
    if not for_people or cluster["verdict"] != "healthy" or warnings:
        yield f"{_headline(cluster)}, seen by {cluster['peer']['name']}"
    yield from (f"  {coded(reason)}" for reason in (*cluster["reasons"], *warnings))
    yield from (f"Note: {note['message']}" for note in cluster.get("notes", ()))
    if offered := offer(cluster):
        yield f"Note: {offered}"
    if possible := upgrade(cluster):
        yield possible


def everything(cluster: Cluster) -> Iterator[str]:
    """The long form of the status, without tables or workers. Each line can be understood by itself."""
    yield f"The cluster is {_headline(cluster)}."
    yield from ("{question} {answer}: {because}.".format_map(row) for row in cluster["summary"]["answers"])
    if redundancy_text := redundancy(cluster):
        yield redundancy_text
    if "coding" in cluster:
        yield coding(cluster)
    if room := space(cluster):
        yield f"{room[0].upper()}{room[1:]}."
    yield from filter(None, [scrubbed(cluster), round_trips(cluster)])
    yield from (f"Backup {backup['name']}: {backup['message']}." for backup in cluster.get("backups", ()))
    yield from (f"Reason: {coded(reason)}" for reason in cluster["reasons"])
    yield from (f"Warning: {coded(warning)}" for warning in cluster["warnings"])
    yield from (f"Note: {note['message']}" for note in cluster.get("notes", ()))
    if offered := offer(cluster):
        yield f"Note: {offered}"
    yield from (f"To do: {line}" for line in cluster["summary"]["advice"])
    yield f"P{partitions(cluster)[1:]}."
    yield f"Epoch {ring(cluster)}, {cluster['replicas']} replicas."
    if possible := upgrade(cluster):
        yield f"F{possible[1:]}."
    yield "All of this is what {name} sees, version {version}.".format_map(cluster["peer"])
    for machine in cluster["machines"]["each"] if "machines" in cluster else ():
        tail = "" if machine["down"] else "; it may fail" if machine["may_fail"] else "; it must not fail now"
        yield f"Machine {machine['name']}: {machine['word']}{tail}."
        yield from (
            f"Disk {disk['path']} on {machine['name']}: {disk['word']}." for disk in machine["other_disks"]
        )
    yield from map(node, cluster["nodes"])


def by_machine(cluster: Cluster) -> Iterator[list[str]]:
    """The cells of a table with TITLES: a row per machine, and a row per disk unless it has only one or is down."""
    for machine in cluster["machines"]["each"]:
        peers = [node for node in cluster["nodes"] if node["zone"] == machine["name"]]
        yield from _machine_rows(machine, peers)


def _machine_rows(machine: Machine, own: Sequence[Node]) -> Iterator[list[str]]:
    urls = {node["api_url"] for node in own}
    api_url = own[0]["api_url"] if len(urls) == 1 else ""
    if len(own) + len(machine["other_disks"]) == 1:
        place = f"{machine['name']} {own[0]['disk']['path']}" if "disk" in own[0] else machine["name"]
        yield [place, own[0]["name"] + " *" * own[0]["self"], machine["word"], *_figures(own), api_url]
        return
    yield [machine["name"], f"all {len(own)}" * machine["down"], machine["word"], *_figures(own), api_url]
    if machine["down"]:
        return
    rows = [[f"  {disk['path']}", "", disk["word"], "", "", "", ""] for disk in machine["other_disks"]]
    for node in own:
        path = node["disk"]["path"] if "disk" in node else ""
        name, url = node["name"] + " *" * node["self"], "" if api_url else node["api_url"]
        rows.append([f"  {path}", name, node["standing"]["word"], *_figures([node]), url])
    yield from sorted(rows, key=lambda row: (len(row[0]), row[0]))


def _figures(nodes: Sequence[Node]) -> list[str]:
    used = [node["used_bytes"] for node in nodes if node["used_bytes"] is not None]
    free, share = [free_bytes(node) or 0 for node in nodes], sum(node["share"] for node in nodes)
    return [used_text(sum(used) if used else None), size_text(sum(free) if used else None), share_text(share)]


def state(word: object) -> str:
    """A peer's state or another field as text for people. Gossip's `left` becomes "stopped"."""
    return DOWN_WORDS.get(str(word), str(word))


def node(entry: Node) -> str:
    parts = [entry["standing"]["word"], f"{entry.get('ring', 'unknown')} in the ring"]
    if parts[0] == entry.get("ring"):
        del parts[0]
    if entry.get("zone"):
        parts.append(f"zone {entry['zone']}")
    if "disk" in entry:
        parts.append(f"disk {entry['disk']['path']}")
    if entry.get("used_bytes") is not None:
        parts.append(f"{used_text(entry['used_bytes'])} used, {size_text(free_bytes(entry))} free")
    if isinstance(entry.get("share"), int | float):
        parts.append(f"{share_text(entry['share'])} of the ring")
    if not entry.get("self") and entry.get("last_heard_s") is not None:
        parts.append(f"last seen {seconds_text(entry['last_heard_s'])} ago")
    if entry.get("whole") is False:
        parts.append("does not count as a copy now")
    if entry.get("flags"):
        parts.append(f"flags {' '.join(map(str, entry['flags']))}")
    if entry.get("version"):
        parts.append(f"version {entry['version']}")
    if entry.get("api_url"):
        parts.append(f"API at {entry['api_url']}")
    return f"Peer {entry['name']}: {', '.join(parts)}."


def workers(entries: Iterable[Worker]) -> Iterator[str]:
    """A sentence for each worker that has work, is paused or reports an error, or one that says there is none."""
    busy = [f"Repair: {name(entry)}: {text}." for entry in entries if (text := worker(entry))]
    yield from busy or ["Repair: there is nothing to do, and no worker is paused or fails."]


def name(entry: Worker) -> str:
    return f"{entry['worker']} on {entry['node']['name']}"


def worker(entry: Worker) -> str:
    """What a worker is doing; "" if it has no work, is not paused and has no error."""
    parts = ["paused"] if entry.get("state") == "paused" else []
    if entry.get("queue"):
        parts.append(f"{entry['queue']} waiting")
        if entry.get("rate"):
            parts.append(f"{rate_text(entry['rate'])} a second")
        if entry.get("left_s") is not None:
            parts.append(f"{seconds_text(entry['left_s'])} left")
    if entry.get("last_error"):
        parts.append(f"last error: {entry['last_error']}")
    return ", ".join(parts)
