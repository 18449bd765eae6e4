"""Reads the items of a HEIF file (ISO/IEC 23008-12): pictures, their tiles, and metadata. Runs only in a worker."""

import io
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from peer.gateway.console.previews.kinds import Unsupported


class Box(io.BytesIO):
    """The content of a box."""

    def take(self, length: int) -> bytes:
        if len(data := self.read(length)) != length:
            raise EOFError
        return data

    def number(self, length: int) -> int:
        return int.from_bytes(self.take(length))

    def version(self) -> int:
        """Also skips the flags."""
        return self.take(4)[0]

    def children(self) -> Iterator[tuple[bytes, Box]]:
        while header := self.read(8):
            size = int.from_bytes(header[:4])
            length = self.number(8) - 16 if size == 1 else size - 8
            yield header[4:], Box(self.take(length) if size else self.read())


@dataclass
class Item:
    type: bytes = b""
    extents: list[tuple[Box | None, int, int]] = field(default_factory=list)
    """None stands for another item or file."""
    properties: dict[bytes, bytes] = field(default_factory=dict)
    """In the order in which they apply. Those of colour are named by their kind, such as `prof` or `nclx`."""
    related: defaultdict[bytes, list[Item]] = field(default_factory=lambda: defaultdict(list))
    """Its tiles (`dimg`), thumbnails (`thmb`), metadata (`cdsc`) and auxiliary pictures (`auxl`)."""

    def data(self) -> bytes:
        pieces = []
        for box, start, length in self.extents:
            if box is None:
                raise Unsupported
            box.seek(start)
            pieces.append(box.take(length) if length else box.read())
        return b"".join(pieces)


def primary_item(data: bytes) -> Item:
    """Raises errors of many kinds if the file is damaged."""
    meta = _meta(data)
    meta.version()
    boxes = dict(meta.children())
    if b"pitm" not in boxes:
        raise Unsupported
    items: defaultdict[int, Item] = defaultdict(Item)
    boxes[b"iinf"].take(4 if boxes[b"iinf"].version() else 2)
    for _, entry in boxes[b"iinf"].children():
        item = items[entry.number(4 if entry.version() > 2 else 2)]
        item.type = entry.take(6)[2:]
    _read_locations(boxes[b"iloc"], items, (Box(data), boxes.get(b"idat", Box())))
    _read_properties(list(boxes[b"iprp"].children()), items)
    if b"iref" in boxes:
        _read_references(boxes[b"iref"], items)
    return items[boxes[b"pitm"].number(4 if boxes[b"pitm"].version() else 2)]


def _meta(data: bytes) -> Box:
    has_other_form = False
    for name, box in Box(data).children():
        if name == b"meta":
            return box
        has_other_form |= name in (b"mini", b"moov")  # the compact form, or a sequence
    raise Unsupported if has_other_form else EOFError


def _read_locations(box: Box, items: dict[int, Item], sources: tuple[Box, Box]) -> None:
    version = box.version()
    offset_bytes, length_bytes = divmod(box.number(1), 16)
    base_bytes, index_bytes = divmod(box.number(1), 16)
    id_bytes = 4 if version > 1 else 2
    for _ in range(box.number(id_bytes)):
        item = items[box.number(id_bytes)]
        source = (*sources, None)[box.number(2) if version else 0]
        is_external, base = box.number(2), box.number(base_bytes)
        for _ in range(box.number(2)):
            box.take(index_bytes if version else 0)
            start, length = base + box.number(offset_bytes), box.number(length_bytes)
            item.extents.append((None if is_external else source, start, length))


def _read_properties(boxes: list[tuple[bytes, Box]], items: dict[int, Item]) -> None:
    listed = [
        (box.take(4) if name == b"colr" else name, box.read())
        for name, box in dict(boxes)[b"ipco"].children()
    ]
    for name, box in boxes:
        if name == b"ipma":
            _associate(box, listed, items)


def _associate(box: Box, listed: list[tuple[bytes, bytes]], items: dict[int, Item]) -> None:
    version, is_wide = box.number(1), box.number(3) & 1
    for _ in range(box.number(4)):
        item = items[box.number(4 if version else 2)]
        for _ in range(box.number(1)):
            if index := box.number(2) & 0x7FFF if is_wide else box.number(1) & 0x7F:
                item.properties.setdefault(*listed[index - 1])


def _read_references(box: Box, items: dict[int, Item]) -> None:
    id_bytes = 4 if box.version() else 2
    for name, reference in box.children():
        origin = items[reference.number(id_bytes)]
        for _ in range(reference.number(2)):
            target = items[reference.number(id_bytes)]
            owner, part = (origin, target) if name == b"dimg" else (target, origin)
            owner.related[name].append(part)
