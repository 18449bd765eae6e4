"""The coder in simulated clusters: every change of form, and each race and fault, one at a time."""

from __future__ import annotations

from peer.replication.messages import ADD_FRAGMENT_REFS, CODED, LOCATE
from tests.support.coder_world import LEAST_BYTES, Coding, coding
from tools.sim.object_world import CHUNK_BYTES


def test_chunks_follow_the_code_and_each_is_encoded_once() -> None:
    async def scenario(c: Coding) -> None:
        await c.fill(20)
        await c.put(LEAST_BYTES)
        assert not any("coding" in c.store(peer).healing.info() for peer in c.peers)
        assert not c.sent.keys() & {ADD_FRAGMENT_REFS, LOCATE, CODED}
        await c.set_code("2+2")
        await c.in_form(5.0)
        assert (c.count("encoded"), c.count("decoded"), c.count("sent_bytes")) == (20, 0, 40 * CHUNK_BYTES)
        await c.set_code("3+2")
        await c.in_form()
        assert (c.count("encoded"), c.count("decoded")) == (40, 20)
        await c.set_code("off")
        await c.in_form()
        assert c.count("copied") == 20
        assert not any("coding" in c.store(peer).healing.info() for peer in c.peers)

    coding(scenario, 5)
