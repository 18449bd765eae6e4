"""A long run of whole peers under everyday conditions: real intervals of healing, clients that pause, a fault now and then.

`atoll sim objects --hours 24 --peers 12` simulates a day of twelve peers. No acknowledged object may be lost.
"""

from peer.replication.garbage.garbage import GRACE_S, PASS_EVERY_S
from peer.replication.garbage.purge import AGE_S
from peer.replication.healing.scrub import EVERY_S
from ring.eviction import EVICT_AFTER_S
from tools.lab.sim.faults.nemesis import Climate
from tools.lab.sim.objects.world import WEIGHTS, ObjectOptions

PEERS = 12
KEYS = 60
CLIENTS = 6
THINK_S = 12.0
FAULT_EVERY_S = 90.0
FAULTS_LAST = 12.0
"""Faults last this many times as long as in a short run."""
ONCE = ("old disk",)
"""Faults that are left out: after one of them no machine may be lost for the rest of the run."""


def long_options(hours: float, peers: int = PEERS) -> ObjectOptions:
    """Options of a run in which clients and faults last `hours` virtual hours. Healing may then take four times as long
    as a tombstone is kept."""
    weights = {name: weight for name, weight in WEIGHTS.items() if name not in ONCE}
    return ObjectOptions(
        peers=peers,
        expiring=0.0,
        coding=0.0,
        small=0.0,
        moving=0.0,
        operations=0,
        clients=CLIENTS,
        keys=KEYS,
        think_s=THINK_S,
        evict_after_s=EVICT_AFTER_S,
        grace_s=GRACE_S,
        pass_every_s=PASS_EVERY_S,
        purge_s=AGE_S,
        scrub_s=min(EVERY_S, 3600.0 * hours / 4),
        faulty_s=3600.0 * hours,
        calm_s=4 * AGE_S,
        climate=Climate(every_s=FAULT_EVERY_S, scale=FAULTS_LAST, weights=weights),
    )
