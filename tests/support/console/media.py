"""HEIC pictures and videos for tests. Upright, each looks like `photo(width, height, seed=seed)`."""

import tempfile

import av
import pillow_heif
from PIL import ExifTags, Image

from tests.support.console.photos import opened, photo

STORED_AS = {
    2: Image.Transpose.FLIP_LEFT_RIGHT,
    3: Image.Transpose.ROTATE_180,
    4: Image.Transpose.FLIP_TOP_BOTTOM,
    5: Image.Transpose.TRANSPOSE,
    6: Image.Transpose.ROTATE_90,
    7: Image.Transpose.TRANSVERSE,
    8: Image.Transpose.ROTATE_270,
}
"""By EXIF orientation."""
FAST = {
    "libx264": {"preset": "ultrafast"},
    "libx265": {"preset": "ultrafast", "x265-params": "log-level=none"},
}


def heic(
    width: int = 512,
    height: int = 384,
    *,
    seed: int = 0,
    orientation: int = 1,
    deep: bool = False,
    **options: object,
) -> bytes:
    """As from an iPhone: in tiles, with a date, and the orientation both in EXIF and in boxes. `deep`: with 10 bits."""
    picture = opened(photo(width, height, seed=seed))
    exif = picture.getexif()
    exif[ExifTags.Base.Orientation] = orientation
    if orientation in STORED_AS:
        picture = picture.transpose(STORED_AS[orientation])
    pixels = bytes(value for value in picture.tobytes() for _ in range(2)) if deep else picture.tobytes()
    options = {"tile_size": 256, "exif": exif.tobytes(), "enc_params": {"preset": "ultrafast"}} | options
    with tempfile.TemporaryFile() as file:
        pillow_heif.encode("RGB;16" if deep else "RGB", picture.size, pixels, file, **options)
        file.seek(0)
        return file.read()


def video(
    width: int = 384,
    height: int = 256,
    *,
    seed: int = 0,
    codec: str = "libx264",
    container: str = "mov",
    rotation: int = 0,
    mirrored: bool = False,
    hdr: bool = False,
    fades_in: bool = False,
    sound: bool = False,
    padding: int = 0,
    **options: str,
) -> bytes:
    """One second. Chromium plays "libvpx" in "webm", and not "libx265". `options` are the muxer's: the index is at the end
    unless `movflags="faststart"`. `hdr`: 10 bits, labelled as HLG. `padding`: unused bytes before an index at the end."""
    picture = opened(photo(width, height, seed=seed))
    picture = (picture.transpose(STORED_AS[2]) if mirrored else picture).rotate(-rotation, expand=True)
    with tempfile.NamedTemporaryFile() as file:
        with av.open(file.name, "w", format=container, options=options) as output:
            stream = output.add_stream(codec, rate=3, options=FAST.get(codec, {}))
            encoder = stream.codec_context
            encoder.width, encoder.height = picture.size
            encoder.pix_fmt = "yuv420p10le" if hdr else "yuv420p"
            encoder.gop_size = 2
            if hdr:
                encoder.color_trc, encoder.color_primaries = 18, 9
            if rotation or mirrored:
                stream.set_display_rotation(rotation, hflip=mirrored)
            if sound:
                track = output.add_stream("libopus" if container == "webm" else "aac", rate=48000)
                silence = av.AudioFrame("s16", "stereo", 48000)
                silence.planes[0].update(bytes(silence.planes[0].buffer_size))
                silence.sample_rate, silence.pts = 48000, 0
                output.mux(track.encode(silence) + track.encode(None))
            for shown in (Image.new("RGB", picture.size) if fades_in else picture, picture, picture):
                output.mux(stream.encode(av.VideoFrame.from_image(shown)))
            output.mux(stream.encode(None))
        data = file.read()
    if not padding:
        return data
    index = data.rindex(b"moov") - 4
    return data[:index] + (padding.to_bytes(4) + b"free").ljust(padding, b"\0") + data[index:]
