"""Scales a HEIC picture down, tile by tile. FFmpeg decodes the tiles, because libheif's decoder needs a thread.

Only the item's properties turn the picture. The orientation in EXIF repeats them, and is ignored as the standard says.
"""

import contextlib
import math
import struct

import av
from PIL import Image, ImageOps

from peer.gateway.console.previews import frames, pictures
from peer.gateway.console.previews.heif_items import Item, primary_item
from peer.gateway.console.previews.kinds import Size, TooLarge, Unsupported


def make(data: bytes, size: Size) -> bytes:
    """As `pictures.make`, which also takes the files that were converted and kept their name."""
    if not pictures.is_heif(data):
        return pictures.make(data, size)
    primary, edge = primary_item(data), pictures.EDGES[size]
    item = next((small for small in primary.related[b"thmb"] if _can_replace(small, primary, edge)), primary)
    picture, frame = _decoded(item, edge)
    if profile := _colour(item, b"prof") or _colour(primary, b"prof"):
        picture.info["icc_profile"] = profile
    else:
        picture = frames.in_srgb(picture, frame)
    for auxiliary in primary.related[b"auxl"]:
        if auxiliary.properties.get(b"auxC", b"")[4:].partition(b"\0")[0].endswith((b":auxid:1", b":alpha")):
            picture.putalpha(_decoded(auxiliary, edge)[0].convert("L").resize(picture.size))
    return pictures.encoded(picture, size)


def facts(data: bytes) -> bytes:
    if not pictures.is_heif(data):
        return pictures.facts(data)
    primary, taken = primary_item(data), ""
    with contextlib.suppress(Exception):  # damaged EXIF raises errors of many kinds
        block = next(item for item in primary.related[b"cdsc"] if item.type == b"Exif").data()
        exif = Image.Exif()
        exif.load(block[4 + int.from_bytes(block[:4]) :])
        taken = pictures.time_taken(exif)
    width, height = _shown_size(primary)
    return f"{width}x{height} {taken}".strip().encode()


def _can_replace(thumbnail: Item, primary: Item, edge: int) -> bool:
    if thumbnail.type != b"hvc1" or _overhangs(thumbnail):
        return False
    small, large = _shown_size(thumbnail), _shown_size(primary)
    return (
        max(small) >= edge
        and math.isclose(small[0] * large[1], small[1] * large[0], rel_tol=0.02)
        and all(thumbnail.properties.get(name) == primary.properties.get(name) for name in (b"irot", b"imir"))
    )


def _overhangs(item: Item) -> bool:
    """Whether its crop reaches beyond it. Some programs give a thumbnail the crop of the large picture."""
    width, height = _stored_size(item)
    for name, value in item.properties.items():
        if name == b"clap":
            across, high, right, down = _aperture(value)
            return across + 2 * abs(right) > width + 1 or high + 2 * abs(down) > height + 1
        if name == b"irot" and value[0] & 1:
            width, height = height, width
    return False


def _colour(item: Item, kind: bytes) -> bytes:
    return next(
        (one.properties[kind] for one in (item, *item.related[b"dimg"]) if kind in one.properties), b""
    )


def _stored_size(item: Item) -> tuple[int, int]:
    width, height = struct.unpack_from("!4xII", item.properties[b"ispe"])
    return width, height


def _shown_size(item: Item) -> tuple[int, int]:
    width, height = _stored_size(item)
    for name, value in item.properties.items():
        if name == b"clap" and not _overhangs(item):
            width, height = map(round, _aperture(value)[:2])
        elif name == b"irot" and value[0] & 1:
            width, height = height, width
    return width, height


def _aperture(value: bytes) -> list[float]:
    """The width and height of a crop, and how far its centre lies right of and below the picture's."""
    return [numerator / denominator for numerator, denominator in struct.iter_unpack("!iI", value)]


def _decoded(item: Item, edge: int) -> tuple[Image.Image, av.VideoFrame]:
    """The upright picture, and one of its frames, which describes the colours."""
    if item.type not in (b"hvc1", b"grid"):
        raise Unsupported
    width, height = _stored_size(item)
    if width * height > pictures.MOST_PIXELS:
        raise TooLarge
    tiles, columns = (item.related[b"dimg"], item.data()[3] + 1) if item.type == b"grid" else ([item], 1)
    scale = min(1, edge / max(_shown_size(item)))
    for index, tile in enumerate(tiles):
        frame = _frame(tile, _colour(item, b"nclx"))
        if index == 0:
            across, down = math.ceil(frame.width * scale), math.ceil(frame.height * scale)
            canvas = Image.new("RGB", (across * columns, down * (len(tiles) // columns)))
            used = (0, 0, width * across / frame.width, height * down / frame.height)
        canvas.paste(frames.scaled(frame, across, down), (index % columns * across, index // columns * down))
    picture = canvas.resize(pictures.fitted(width, height, scale * max(width, height)), box=used)
    return _transformed(picture, item, scale), frame


def _frame(tile: Item, colours: bytes) -> av.VideoFrame:
    if tile.type != b"hvc1":
        raise Unsupported
    decoder = av.CodecContext.create("hevc", "r")
    frames.limit(decoder, *_stored_size(tile))
    decoder.extradata = tile.properties[b"hvcC"]
    data = tile.data()
    packet = av.Packet(len(data))  # FFmpeg's own buffer has the padding that it needs
    packet.update(data)
    try:
        frame = (decoder.decode(packet) + decoder.decode(None))[0]
    except av.error.PatchWelcomeError:  # a part of HEVC that FFmpeg lacks
        raise Unsupported from None
    if colours:
        frame.color_primaries, frame.color_trc, frame.colorspace, flags = struct.unpack_from("!3HB", colours)
        frame.color_range = 2 if flags & 0x80 else 1  # full, or limited
    return frame


def _transformed(picture: Image.Image, item: Item, scale: float) -> Image.Image:
    for name, value in item.properties.items():
        if name == b"clap" and not _overhangs(item):
            width, height, right, down = (length * scale for length in _aperture(value))
            left, top = int((picture.width - width) / 2 + right), int((picture.height - height) / 2 + down)
            picture = picture.crop((left, top, left + max(1, width), top + max(1, height)))
        elif name == b"irot":
            picture = picture.rotate(90 * (value[0] & 3), expand=True)
        elif name == b"imir":
            picture = ImageOps.mirror(picture) if value[0] & 1 else ImageOps.flip(picture)
    return picture
