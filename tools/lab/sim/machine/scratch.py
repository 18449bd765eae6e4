"""A scratch file in memory, which can be full or damaged."""

from atoll.errors import Full


class MemoryScratch:
    def __init__(self, room: int = 1 << 20, *, rots: bool = False) -> None:
        self.data, self.room, self.rots = b"", room, rots

    async def append(self, data: bytes) -> int:
        if len(self.data + data) > self.room:
            raise Full("no room")
        self.data += data
        return len(self.data) - len(data)

    async def read(self, offset: int, size: int) -> bytes:
        return bytes(size) if self.rots and offset else self.data[offset : offset + size]

    async def clear(self) -> None:
        self.data = b""
