"""Negative controls of the order of disk operations. The simulated chunk store breaks one rule at a time."""

from tools.lab.sim.chunks.world import ChunkWorld, run_chunk_seed
from tools.lab.sim.control import Control, built_with, by_name


def _control(name: str, breaks: str) -> Control:
    broken = built_with(ChunkWorld, unsafe=frozenset({name}))
    return Control(name, breaks, [broken], lambda seed, story: run_chunk_seed(seed), 8)


CHUNK_CONTROLS = by_name(
    _control("row_before_sync", "the row is committed before a sync covers the bytes"),
    _control("sync_before_write_returned", "the sync began before the write returned"),
    _control("punch_before_removal", "an extent is punched before the removal of its row is durable"),
    _control("punch_under_reader", "a reader does not pin the extent"),
    _control(
        "scrub_before_adoption",
        "after the rows were lost, bytes without a row are punched before adoption has read them",
    ),
    _control("scrub_chunks_only", "scrub punches the records that no row of a copy names"),
)
