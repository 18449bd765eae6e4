"""What clients work out by themselves, the page does as `peer.health.status` does, and both as the peer counts."""

import asyncio
import json
import random
import subprocess
import sys
from base64 import b64encode
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from peer.base.reports import node_status
from peer.health.status import opinions
from peer.health.status.standing import standing_of, with_standing
from tests import ROOT
from tests.support.status.machines import Machines
from tests.support.terminal.canned import cluster, node, ring
from tui.model import cluster_of
from tui.partitions.ranks import CLASSES, Ranking, class_of, counts_of
from tui.widgets.newest import SEVERAL

SCRIPT = """
import { CLASSES, ranked } from "./ring/partitions.js";
import { fragmentsOf, freeOf, isDown, usedPart } from "./health/judged.js";
import { beliefOf } from "./health/opinions.js";
import { SEVERAL } from "./log/folding.js";
const given = await new Response(Deno.stdin.readable).json();
const classes = ([ring, nodes]) => Array.from(ranked(ring, nodes).kinds, (kind) => CLASSES[kind]);
console.log(JSON.stringify({
  rings: given.rings.map(classes),
  nodes: given.nodes.map((one) => [isDown(one), freeOf(one), usedPart(one)]),
  chunks: given.chunks.map(fragmentsOf),
  views: given.views.map((one) => ["a", "b", "c"].map((member) => beliefOf(one, member) || null)),
  SEVERAL,
}));
"""


def in_page(script: str, given: object) -> Any:
    ran = subprocess.run(
        [Path(sys.executable).with_name("deno"), "eval", script],
        input=json.dumps(given),
        cwd=ROOT / "peer/gateway/console/web/control",
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 0, ran.stderr
    return json.loads(ran.stdout)


def some_ring(seed: int) -> tuple[Any, Any]:
    """Seven peers, some of them down or behind; perhaps with a change under way, and perhaps with a code."""
    draw = random.Random(seed)
    states = draw.choices(["alive", "suspect", "dead"], [10, 1, seed % 4], k=7)
    nodes = [node(at, state, whole=draw.random() > 0.05) for at, state in enumerate(states, 1)]
    width = draw.choice([1, 2, 3, 5])
    told = ring(7) | {"owners": [draw.sample(range(7), width) for _ in range(16)]}
    if draw.random() < 0.6:
        before = draw.choice([width, 3])
        others = (row + [one for one in range(7) if one not in row] for row in told["owners"])
        told["before"] = [draw.choice([row[:before], draw.sample(row, before)]) for row in others]
        told["pending"] = b64encode(draw.randbytes(2)).decode()
    if draw.random() < 0.4:
        told |= {"code": "2+2", "holders": [draw.sample([*range(7), None], 4) for _ in range(16)]}
    return told, [with_standing(one) for one in nodes]  # type: ignore[arg-type]


def classes(told: Any, nodes: Any) -> list[str]:
    ranking = Ranking()
    ranking.update(told, nodes)
    return [CLASSES[class_of(rank)] for rank in ranking.ranks]


def test_the_page_judges_as_the_other_clients_do() -> None:
    rings = list(map(some_ring, range(100)))
    nodes: Any = [
        node(1, state, used_bytes=used, capacity_bytes=100, free_bytes=free)
        for state, used, free in product(opinions.STATES, (0, 25, 120), (None, 0, 25))
    ]
    seats = [
        {"node": None},
        *({"node": {"holds": a}, "misplaced": b} for a, b in product((True, False), repeat=2)),
    ]
    chunks: Any = [
        {"copies": [{"holds": one} for one in copies], "fragments": list(fragments)}
        for copies in ((), (None,), (True, False))
        for fragments in product(seats, repeat=2)
    ]
    views: Any = [{"id": "a", "believes": believes} for believes in (None, {}, {"a": "dead", "b": "suspect"})]
    page = in_page(SCRIPT, {"rings": rings, "nodes": nodes, "chunks": chunks, "views": views})
    assert page["rings"] == [classes(*one) for one in rings]
    assert set().union(*page["rings"]) == set(CLASSES) - {"unknown"}
    assert page["nodes"] == [
        [standing_of(one)["down"], node_status.free_bytes(one), node_status.used_part(one)] for one in nodes
    ]
    assert page["chunks"] == list(map(node_status.fragments_to_show, chunks))
    assert page["views"] == [[opinions.belief(one, member) for member in "abc"] for one in views]
    assert page["SEVERAL"] == SEVERAL


@pytest.mark.parametrize(("replicas", "code"), [(3, ""), (5, "3+1")])
def test_clients_rank_partitions_as_the_peer_counts_them(replicas: int, code: str) -> None:
    world = Machines(*[1] * 7, replicas=replicas, code=code)
    world.dead, world.behind = {"m2-1", "m3-1"}, {"m4-1"}
    told, ranking = world.told(), Ranking()
    ranking.update(asyncio.run(world.view.ring()), told["nodes"])
    counts = counts_of(ranking.ranks)
    assert counts["unavailable"] > 0
    assert {key: counts.get(key, 256) for key in told["partitions"]} == told["partitions"]


def test_a_peer_has_the_same_number_and_colour_on_the_page_and_in_top() -> None:
    script = """
    import { badgesOf } from "./ring/owners.js";
    const given = await new Response(Deno.stdin.readable).json();
    console.log(JSON.stringify(given.map((one) => Object.fromEntries(badgesOf(one.nodes, one.machines?.each ?? [])))));
    """
    labels = {
        "peer-1 peer-4 peer-10": "14a",
        "peer-4 peer-10": "4a",
        "peer-1 peer-13": "1d",
        "atoll-0 atoll-1": "01",
        "Rome oslo berlin": "123",
        "nas nas2 nas-2 nas10": "1234",
        "n7 n101": "71",
        "extra peer-1 peer-2 peer-3": "4123",
    }
    clusters = [
        cluster(nodes=[node(at) | {"name": name} for at, name in enumerate(names.split(), 1)])
        for names in labels
    ]
    assert ["".join(peer.label for peer in cluster_of(one).peers) for one in clusters] == [*labels.values()]
    before, after, far_apart = ([peer.colour for peer in cluster_of(one).peers] for one in clusters[:3])
    assert before[1:] == after and len(set(far_apart)) == 2
    clusters += [Machines(4, 2).told(), Machines(*[4] * 16).told()]
    clusters[-1]["machines"]["each"].reverse()
    for one, badges in zip(clusters, in_page(script, clusters), strict=True):
        assert badges == {
            peer.id: {"place": place, "label": peer.label, "colour": peer.colour}
            for place, peer in enumerate(cluster_of(one).peers)
        }
