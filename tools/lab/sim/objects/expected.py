"""Runs many seeds of whole peers. Every fault and safeguard listed here must occur, or it was not tested."""

from tools.lab.sim import batch
from tools.lab.sim.batch import Totals
from tools.lab.sim.faults.codes import CODE_FAULTS
from tools.lab.sim.faults.nemesis import CHUNK_FAULTS
from tools.lab.sim.faults.zones import LINE_FAULTS
from tools.lab.sim.limits import LIMITS, names_of
from tools.lab.sim.objects.world import LEFT_OUT

ENOUGH_OBJECT_SEEDS = 300  # from here on, a zero is a failure
EXPECTED_FAULTS = (
    *(name for name in batch.EXPECTED_FAULTS if name not in LEFT_OUT),
    *CHUNK_FAULTS,
    "peer leaves",
    "peer returns",
    "evicted peer returns",
    *CODE_FAULTS,
    "code: off",
    "code: another k",
    "code: another m",
    "seats vacant",
    "machine removed",
    *LINE_FAULTS,
    "slow lines",
    "long queues",
    "lossy lines",
    "unmeasured lines",
)
EXPECTED_SAFEGUARDS = {
    **batch.COMMON_SAFEGUARDS,
    "duplicates": "two puts of one chunk named one extent",
    "chunk corrupt": "damaged bytes were not served",
    "chunk read_repairs": "a read told an owner that its copy is damaged",
    "chunk hedges": "a slow owner of a chunk was passed over",
    "chunk fallbacks": "a fallback stored a chunk in place of an owner",
    "chunk confirmed": "a peer confirmed a chunk that it had only written",
    "chunk unconfirmed": "too few peers confirmed a written chunk, so it was counted or stored again",
    "hints kept": "a hint was stored for an owner that missed a write",
    "hints delivered": "an owner received a write that it had missed",
    "compared": "anti-entropy compared a partition",
    "differed": "anti-entropy fetched what an owner lacked",
    "assumed": "a reference was fetched because a sample of the others was named",
    "settled": "a row that could not simply be copied was accepted again",
    "named": "a reference was kept, because the head names it after all",
    "open": "a reference was kept: its put may still succeed",
    "undecided": "a reference was kept: its put's coordinator could not be asked",
    "dead": "an attempt was found that no head names or ever will",
    "dropped": "references of dead attempts were dropped",
    "removed": "a chunk without references was removed",
    "kept": "a chunk was not removed, because it was referenced again",
    "walked": "references and chunks were scanned",
    "purged": "tombstones were purged",
    "quarantined": "a damaged chunk stopped counting as a copy",
    "bad_chunks": "scrub found a damaged chunk",
    "bad_rows": "scrub found a damaged register",
    "bad_references": "scrub found a damaged reference",
    "rebuilt": "scrub repaired a damaged chunk",
    "strays": "bytes without a row were removed",
    "adopted": "chunks without rows were adopted",
    "events sent": "a target got an event",
    "events refused": "a target refused an event, and got it later",
    "events settled": "the coordinator of a change was silent, so its event was settled by the head",
}
CODE_SAFEGUARDS = {
    "chunk coded_puts": "a put stored enough fragments",
    "chunk puts_as_copies": "a put stored copies, because too few holders took fragments",
    "chunk decoded": "a read used parity",
    "chunk searches": "a read asked where a chunk is",
    "coder encoded": "a coder made fragments of a copy, or of another code",
    "coder forwarded": "a coder sent a fragment to the new holder of its seat",
    "coder copied": "a coder made copies of fragments",
    "fragments quarantined": "a damaged fragment stopped counting",
    "said whole": "status said that every object is whole, and the disks were compared with that",
    "said a machine may fail": "status said that a machine may fail, and the disks were compared with that",
}


def object_totals() -> Totals:
    """Empty totals that expect the faults and safeguards of object runs."""
    return Totals(EXPECTED_FAULTS, EXPECTED_SAFEGUARDS | CODE_SAFEGUARDS, names_of(LIMITS))
