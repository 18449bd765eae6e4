"""Pictures for tests."""

import io
import random
from typing import Any

from PIL import ExifTags, Image, ImageDraw

CAMERA = "Secret Camera"


def saved(picture: Image.Image, format_: str, **options: Any) -> bytes:
    made = io.BytesIO()
    picture.save(made, format_, **options)
    return made.getvalue()


def photo(
    width: int = 800, height: int = 600, *, seed: int = 0, turned: bool = False, grain: bool = False
) -> bytes:
    """A JPEG of a landscape, with EXIF. `turned`: stored on its side, as cameras store a portrait. `grain`: with the noise
    that makes a photo large, and slow to decode."""
    chance = random.Random(seed)
    size = (height, width) if turned else (width, height)
    hue = chance.randrange(360)
    sky = Image.new("RGB", size, f"hsl({hue}, 55%, 55%)")
    picture = Image.composite(Image.new("RGB", size, "#fde9c8"), sky, Image.linear_gradient("L").resize(size))
    draw = ImageDraw.Draw(picture)
    draw.circle((size[0] * chance.uniform(0.2, 0.8), size[1] * 0.3), min(size) / 10, "#fff8e0")
    for depth in range(3):
        ridge = [(size[0] * at / 6, size[1] * (0.45 + depth / 7 + chance.random() / 7)) for at in range(7)]
        draw.polygon([*ridge, size, (0, size[1])], f"hsl({hue}, 30%, {45 - 13 * depth}%)")
    if grain:
        picture = Image.blend(picture, Image.effect_noise(size, 60).convert("RGB"), 0.1)
    exif = Image.Exif()
    exif[ExifTags.Base.Model] = CAMERA
    exif.get_ifd(ExifTags.IFD.Exif)[ExifTags.Base.DateTimeOriginal] = "2024:06:01 12:30:00"
    if turned:
        exif[ExifTags.Base.Orientation] = 6
        picture = picture.transpose(Image.Transpose.ROTATE_90)
    return saved(picture, "JPEG", quality=92, exif=exif, comment=CAMERA)


def opened(content: bytes) -> Image.Image:
    return Image.open(io.BytesIO(content))
