"""Makes an upright still of a video from its excerpt (`excerpts`)."""

import contextlib
import io
import itertools
import struct
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

import av
from av.container import InputContainer
from PIL import Image, ImageOps, ImageStat

from peer.gateway.console.previews import frames, pictures
from peer.gateway.console.previews.kinds import PART, Size, Unsupported

CODECS: Final = ("h263", "h264", "hevc", "vp8", "vp9", "av1", "mpeg4")
MAX_FRAMES: Final = 4
DARK: Final = 16
_OPTIONS: Final = {
    "format_whitelist": "mov,matroska",
    "protocol_whitelist": "none",
    "codec_whitelist": "none",  # opening would decode a frame of every track
    "probesize": "65536",
    "ignore_editlist": "1",  # a trimmed video may begin beyond the excerpt
}
_open: Callable[..., InputContainer] = av.open
if av.__version__.startswith("18."):  # it refuses tags that are not UTF-8; later versions lack the argument
    _open = partial(_open, metadata_errors="ignore")


class _Excerpt(io.RawIOBase):
    """The video as a file that seems to end wherever a part is missing."""

    def __init__(self, data: bytes) -> None:
        self._parts: dict[int, memoryview] = {}
        self._at = 0
        rest = memoryview(data)
        while rest:
            start, length = PART.unpack_from(rest)
            self._parts[start], rest = rest[PART.size :][:length], rest[PART.size + length :]

    def seekable(self) -> bool:
        return True

    def readable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        self._at = max(0, offset + (0, self._at, max(self._parts))[whence])
        return self._at

    def read(self, size: int = -1) -> bytes:
        start = max(start for start in self._parts if start <= self._at)
        data = bytes(self._parts[start][self._at - start :][:size])
        self._at += len(data)
        return data


def make(data: bytes, size: Size) -> bytes:
    """A JPEG of the first key frame, or of a later one if the video fades in."""
    still = None
    with _open(_Excerpt(data), "r", container_options=_OPTIONS) as video:
        if video.streams.audio and not video.streams.video:
            raise Unsupported
        stream = video.streams.video[0]
        decoder = stream.codec_context
        if decoder is None or decoder.codec.canonical_name not in CODECS:
            raise Unsupported
        frames.limit(decoder, decoder.width, decoder.height)
        for frame in itertools.islice(_key_frames(video, stream), MAX_FRAMES):
            still = _still(frame, float(stream.sample_aspect_ratio or 1), pictures.EDGES[size])
            if max(ImageStat.Stat(still).mean) > DARK:
                break
    if still is None:
        raise ValueError("no frame")
    return pictures.encoded(still, size)


def _key_frames(video: InputContainer, stream: av.VideoStream) -> Iterator[av.VideoFrame]:
    with contextlib.suppress(av.InvalidDataError, av.EOFError, OSError):  # the excerpt has ended
        for packet in video.demux(stream):
            if packet.is_keyframe and not packet.is_corrupt:
                yield from stream.decode(packet) + stream.decode(None)
                stream.codec_context.flush_buffers()


def _still(frame: av.VideoFrame, pixel_width: float, edge: int) -> Image.Image:
    size = pictures.fitted(frame.width * pixel_width, frame.height, edge)
    still = frames.in_srgb(frames.scaled(frame, *size), frame)
    if (matrix := frame.side_data.get("DISPLAYMATRIX")) is not None:
        a, b, _, c, d = struct.unpack_from("5i", bytes(matrix))
        if a * d < b * c:  # mirrored
            still = ImageOps.flip(still)
    return still.rotate(frame.rotation, expand=True)
