"""A pool of buffers that exposes a use after the release."""

from peer.base.buffers import Buffer, BufferPool


class OverwritingPool(BufferPool):
    """Overwrites each buffer when its last lease ends, as the next request may, and counts these in `returned`."""

    returned = 0

    def _release(self, buffer: Buffer) -> None:
        if buffer.leases == 1:
            self.returned += 1
            buffer.payload(self.chunk_bytes)[:] = b"\xee" * self.chunk_bytes
        super()._release(buffer)
