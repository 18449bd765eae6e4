"""Scales a picture down. The result is upright, and has none of the original's metadata but its colour profile."""

import contextlib
import importlib
import io
from datetime import datetime
from typing import Final

from PIL import AvifImagePlugin, ExifTags, Image, ImageOps

from peer.gateway.console.previews.kinds import IsHeif, Size, TooLarge

EDGES: Final = {"small": 320, "large": 2048}
FORMATS: Final = ("JPEG", "PNG", "GIF", "WEBP", "AVIF", "BMP", "TIFF")
MOST_PIXELS: Final = 250_000_000
DECODED_PIXELS: Final = 50_000_000
"""Only JPEGs can have more, because they are decoded at down to an eighth of their width."""
PROFILE_BYTES: Final = 16 * 1024

for _format in ("Jpeg", "Mpo", "Png", "Gif", "WebP", "Bmp", "Tiff"):
    importlib.import_module(f"PIL.{_format}ImagePlugin")
importlib.import_module("copy")  # for GIF
importlib.import_module("decimal")  # for cropping and turning
Image.preinit()
AvifImagePlugin.DEFAULT_MAX_THREADS = 1
Image.MAX_IMAGE_PIXELS = MOST_PIXELS // 2  # Pillow refuses twice as many


def make(data: bytes, size: Size) -> bytes:
    """A JPEG, or a WebP if the picture is transparent. Of an animation, the first frame."""
    if is_heif(data):
        raise IsHeif
    return encoded(_decoded(data, EDGES[size]), size)


def is_heif(data: bytes) -> bool:
    """AVIF has the same container, but Pillow decodes it, except in the compact form `mif3`."""
    brands = data[8 : min(int.from_bytes(data[:4]), 256)]
    is_avif = b"avi" in brands and not brands.startswith(b"mif3")
    return data[4:8] == b"ftyp" and not is_avif and any(stem in brands for stem in (b"hei", b"mif", b"msf"))


def fitted(width: float, height: float, edge: float) -> tuple[int, int]:
    scale = min(1, edge / max(width, height))
    return max(1, round(width * scale)), max(1, round(height * scale))


def encoded(picture: Image.Image, size: Size) -> bytes:
    profile = picture.info.get("icc_profile") if picture.mode in ("RGB", "RGBA", "P") else None
    if picture.mode.startswith("I;16"):  # `convert` would clip at 255
        picture = picture.convert("I").point(lambda value: value / 256)
    mode = "RGBA" if picture.has_transparency_data else "RGB"
    if picture.mode != mode:
        picture = picture.convert(mode)
    picture.thumbnail((EDGES[size], EDGES[size]))
    ImageOps.exif_transpose(picture, in_place=True)
    picture = picture.copy()  # to save an opened picture, Pillow looks at files, which a worker may not
    picture.info = {}  # only of the copy: an opened WebP needs its own
    made = io.BytesIO()
    kept = profile if profile and len(profile) <= PROFILE_BYTES else b""
    picture.save(made, "WEBP" if mode == "RGBA" else "JPEG", quality=82, method=0, icc_profile=kept)
    return made.getvalue()


def facts(data: bytes) -> bytes:
    """The upright picture's size in pixels, and the time at which it was taken if it tells one. See `kinds.FACTS`."""
    picture = Image.open(io.BytesIO(data), formats=FORMATS)
    (width, height), taken = picture.size, ""
    with contextlib.suppress(Exception):  # damaged EXIF raises errors of many kinds
        exif = Image.Image.getexif(picture)  # PNG's own method would decode the picture again
        if (
            exif.get(ExifTags.Base.Orientation) in (5, 6, 7, 8) and picture.format != "TIFF"
        ):  # Pillow turns TIFF
            width, height = height, width
        taken = time_taken(exif)
    return f"{width}x{height} {taken}".strip().encode()


def time_taken(exif: Image.Exif) -> str:
    """Raises errors of many kinds if there is none."""
    written = exif.get_ifd(ExifTags.IFD.Exif)[ExifTags.Base.DateTimeOriginal]
    return datetime.fromisoformat(written[:19].replace(":", "-", 2)).isoformat()


def _decoded(data: bytes, edge: int) -> Image.Image:
    try:
        picture = Image.open(io.BytesIO(data), formats=FORMATS)
    except Image.DecompressionBombError:
        raise TooLarge from None
    # A little less than the edge will do: so 12 megapixels are decoded at half their width, three times as fast.
    scale = min(1.0, 0.9 * edge / max(picture.size))
    is_huge = picture.width * picture.height > DECODED_PIXELS
    picture.draft(None, (max(1, int(picture.width * scale)), max(1, int(picture.height * scale))))
    if picture.width * picture.height > DECODED_PIXELS:
        raise TooLarge
    try:
        picture.load()
    except OSError:  # libjpeg holds all of a progressive picture, and reports a lack of memory as damage
        if is_huge and picture.info.get("progressive"):
            raise TooLarge from None
        raise
    return picture
