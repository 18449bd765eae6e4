"""Decodes frames with FFmpeg in one thread, and turns them into pictures."""

import importlib
from typing import Final

from av import VideoCodecContext, VideoFrame
from PIL import Image

from peer.gateway.console.previews.kinds import TooLarge
from peer.gateway.console.previews.pictures import DECODED_PIXELS

_PQ: Final = 16
_TO_SRGB: Final = {
    9: (1.66, -0.59, -0.07, 0, -0.12, 1.13, -0.01, 0, -0.02, -0.10, 1.12, 0),  # BT.2020
    12: (1.22, -0.22, 0, 0, -0.04, 1.04, 0, 0, -0.02, -0.08, 1.10, 0),  # Display P3
}
"""By the numbers of ITU-T H.273. Exact for linear light, and near enough for encoded values."""

for _module in ("av.subtitles.stream", "av.subtitles.codeccontext", "encodings.ascii"):
    importlib.import_module(_module)  # PyAV would import them in the worker


def limit(decoder: VideoCodecContext, width: int, height: int) -> None:
    """Prepare a decoder for frames that claim this size."""
    if width * height > DECODED_PIXELS:
        raise TooLarge
    decoder.thread_count = 1
    decoder.options = {"max_pixels": str(DECODED_PIXELS)}


def scaled(frame: VideoFrame, width: int, height: int) -> Image.Image:
    plane = frame.reformat(width, height, "rgb24", interpolation="BICUBIC", threads=1).planes[0]
    return Image.frombytes("RGB", (width, height), bytes(plane), "raw", "RGB", plane.line_size)


def in_srgb(picture: Image.Image, frame: VideoFrame) -> Image.Image:
    """Approximate the frame's wide colours and HDR, which would look pale. HLG's curve suits ordinary screens as it is."""
    if frame.color_trc == _PQ:
        picture = picture.point([_from_pq(value) for value in range(256)] * 3)
    matrix = _TO_SRGB.get(frame.color_primaries)
    return picture.convert("RGB", matrix) if matrix else picture


def _from_pq(value: int) -> int:
    """The curve of SMPTE ST 2084, then Reinhard's tone mapping and a screen's gamma."""
    root = (value / 255) ** (1 / 78.84375)
    nits = 10_000 * (max(root - 0.8359375, 0) / (18.8515625 - 18.6875 * root)) ** (1 / 0.1593017578125)
    return int(255 * (nits / (nits + 100)) ** (1 / 2.2))
