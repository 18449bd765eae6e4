"""Previews of HEIC pictures and videos, made by confined workers."""

import asyncio
import contextlib
import gzip
import io
import random
import struct
from collections.abc import AsyncGenerator, Iterator
from pathlib import Path

import pillow_heif
import pytest
from PIL import Image, ImageChops, ImageCms, ImageStat

from atoll.errors import Invalid
from peer.base.buffers import Lease
from peer.gateway.console.previews import excerpts, kinds
from peer.gateway.console.previews.service import Preview, Previews, Source
from tests.support.api.steps import put
from tests.support.cluster.world import ClusterWorld
from tests.support.console.media import heic, video
from tests.support.console.photos import CAMERA, opened, photo


class Maker:
    def __init__(self, runner: asyncio.Runner) -> None:
        self.run, self.previews, self.read_bytes = runner.run, Previews(), 0

    def __call__(
        self, name: str, data: bytes, size: kinds.Size = "small", *, gap: int = 0, tail: bytes = b""
    ) -> Preview:
        """The file consists of `data`, `gap` zeros, and `tail`."""
        length, self.read_bytes = len(data) + gap + len(tail), 0

        async def read(start: int = 0, stop: int = length) -> AsyncGenerator[Lease]:
            self.read_bytes += stop - start
            assert 0 <= start <= stop <= length and self.read_bytes < 41 << 20
            end = tail[max(0, start - len(data) - gap) : max(0, stop - len(data) - gap)]
            with Lease(memoryview(data[start:stop].ljust(stop - start - len(end), b"\0") + end)) as lease:
                yield lease

        source = Source((data, gap, tail), "", length, False, read, lambda: True, read_range=read)
        return self.run(self.previews.get(source, kinds.kind_for(name, "", size), size))


@pytest.fixture
def make() -> Iterator[Maker]:
    with asyncio.Runner() as runner:
        yield (maker := Maker(runner))
        runner.run(maker.previews.close())


def shows(preview: Preview, width: int, height: int, tolerance: int = 4) -> bool:
    """Whether it is the upright sample of this size."""
    made, expected = opened(preview.content), opened(photo(width, height))
    expected.thumbnail((320, 320))
    return (
        made.size == expected.size
        and max(ImageStat.Stat(ImageChops.difference(made, expected)).mean) < tolerance
    )


def test_heic_is_turned_once_and_tells_its_date(make: Maker) -> None:
    for orientation in range(1, 9):
        made = make("a.HEIC", heic(400, 200, orientation=orientation))
        assert shows(made, 400, 200) and made.facts == "400x200 2024-06-01T12:30:00", orientation
        assert CAMERA.encode() not in made.content
    cropped = make("a.heif", heic(201, 133, orientation=6, deep=True, tile_size=0, exif=None))
    assert cropped.facts == "133x201" and opened(cropped.content).size == (133, 201)
    assert shows(make("a.heic", heic(201, 133, orientation=6, deep=True, tile_size=0)), 201, 133)
    assert shows(make("converted.heic", photo(200, 400, turned=True)), 400, 200)


@pytest.mark.slow
def test_heic_keeps_colours_and_transparency_and_uses_its_own_thumbnail(make: Maker) -> None:
    profile = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
    data = heic(800, 600, icc_profile=profile, thumbnails=[320])
    for size, pixels in (("small", (320, 240)), ("large", (800, 600))):
        made = opened(make("a.heic", data, size).content)
        assert (made.size, made.info["icc_profile"]) == (pixels, profile)
    assert shows(make("a.heic", data.replace(b"grid", b"none")), 800, 600)
    pillow_heif.from_pillow(Image.new("RGBA", (64, 64), (9, 9, 9, 100))).save(clear := io.BytesIO())
    assert abs(opened(make("a.heic", clear.getvalue()).content).getpixel((9, 9))[3] - 100) < 4


def test_a_crop_beyond_a_picture_adds_no_black(make: Maker) -> None:
    for data, width, height in (
        (heic(800, 602, tile_size=0, thumbnails=[40]), 800, 602),
        (heic(201, 133, tile_size=0), 202, 134),
    ):
        at = data.rindex(b"clap") + 4
        made = make("a.heic", data[:at] + struct.pack("!8I", 800, 1, 602, 1, 0, 1, 0, 1) + data[at + 32 :])
        assert shows(made, width, height) and made.facts.startswith(f"{width}x{height}")


def test_files_of_cameras_and_old_phones_need_no_type(make: Maker) -> None:
    assert shows(make("a.HIF", heic(128, 64)), 128, 64)
    for ending in ("3gp", "3g2"):
        assert shows(make(f"a.{ending}", video(176, 144, codec="h263", container=ending)), 176, 144)
        assert kinds.kind_for(f"a.{ending}", "audio/3gpp", "small") is kinds.VIDEO


def test_videos_have_an_upright_still(make: Maker) -> None:
    for options in (
        *({"rotation": angle, "mirrored": flag} for angle in (0, 90, 180, -90) for flag in (False, True)),
        {"codec": "libx265", "sound": True, "rotation": -90},
        {"container": "mp4", "movflags": "faststart"},
        {"container": "mp4", "movflags": "frag_keyframe+empty_moov"},
        {"fades_in": True},
        {"container": "matroska"},
        {"container": "webm", "codec": "libvpx"},
    ):
        assert shows(make("a.MOV", video(**options)), 384, 256), options
    assert shows(make("latin-1.mov", video().replace(b"Lavf", b"L\xe4vf")), 384, 256)
    plain, wide = (opened(make("a.mov", video(codec="libx265", hdr=hdr)).content) for hdr in (False, True))
    assert ImageStat.Stat(wide.convert("HSV")).mean[1] > ImageStat.Stat(plain.convert("HSV")).mean[1] + 20


def test_only_an_excerpt_of_a_video_is_read(make: Maker) -> None:
    data = video()
    frames, index = data.index(b"wide") - 4, data.rindex(b"moov") - 4
    head = (
        data[:frames]
        + struct.pack("!I4sQ", 1, b"mdat", index - frames + (50 << 30))
        + data[frames + 16 : index]
    )
    for start, tail in (
        (head, data[index:]),
        (video(movflags="faststart"), b""),
        (video(container="matroska"), b""),
    ):
        assert shows(make("a.mov", start, gap=50 << 30, tail=tail), 384, 256)
        assert make.read_bytes < excerpts.FRAMES_BYTES + 10_000
    for start, why in ((b"\0\0\0\0moov", "too large"), (b"\0\0\0\1free", "damaged"), (head, "damaged")):
        with pytest.raises(Invalid, match=why):
            make("a.mov", start, gap=50 << 30)


def test_bad_files_are_refused_with_the_reason(make: Maker) -> None:
    picture, film = heic(128, 64, tile_size=0), video(movflags="faststart")
    at = picture.index(b"ispe") + 8
    for name, data, why in (
        *(("a.heic", picture[:length], "damaged") for length in (0, 30, 300, len(picture) // 2)),
        ("a.heic", picture[:at] + struct.pack("!II", 60_000, 60_000) + picture[at + 8 :], "too large"),
        ("a.heic", picture.replace(b"hvc1", b"vvc1"), "cannot decode"),
        ("a.heic", picture.replace(b"meta", b"mini"), "cannot decode"),
        ("a.heif", b"\0\0\0\x10ftypmif3avif\0\0\0\x08mini", "cannot decode"),
        ("a.heif", film[:8] + b"msf1" + film[12:], "cannot decode"),
        *(("a.mov", film[:length], "damaged") for length in (0, 300, film.index(b"mdat") + 1500)),
        ("a.mov", video(container="mpegts"), "damaged"),
        ("a.mov", video(codec="mpeg2video"), "cannot decode"),
    ):
        with pytest.raises(Invalid, match=why):
            make(name, data)


def test_the_decoders_can_be_installed_later_and_stay_apart(
    make: Maker, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    files = {"a.heic": heic(384, 256), "misnamed.jpg": heic(384, 256), "a.mov": video()}
    with monkeypatch.context() as patched:
        patched.setattr(kinds, "find_spec", lambda _: None)
        for name, data in files.items():
            with pytest.raises(Invalid, match="has not installed"):
                make(name, data)
    assert caplog.text.count("pip install -r requirements-media.txt") == 1
    assert all(shows(make(name, data), 384, 256) for name, data in files.items())
    for needs_media, (child,) in make.previews._idle.items():
        assert ("libavcodec" in Path(f"/proc/{child.process.pid}/maps").read_text()) == needs_media


def test_a_peer_serves_them_whatever_their_type(cluster: ClusterWorld, bucket: str) -> None:
    put(cluster, bucket, "a.HEIC", heic(), Content_Type="text/plain")
    put(cluster, bucket, "long.MOV", video(padding=9 << 20))
    put(cluster, bucket, "packed.mov", gzip.compress(video()), Content_Encoding="gzip")
    picture, long, packed = (
        cluster.call("GET", f"/v1/buckets/{bucket}/objects/{key}?preview=small")
        for key in ("a.HEIC", "long.MOV", "packed.mov")
    )
    assert picture.headers["x-atoll-picture"] == "512x384 2024-06-01T12:30:00"
    assert opened(long.body).size == (320, 213)
    assert packed.status == 415 and "gzip" in packed.message


@pytest.mark.slow
def test_a_video_in_an_encrypted_compressed_and_coded_bucket_with_a_dead_peer(tmp_path: Path) -> None:
    (key := tmp_path / "master").write_text(random.randbytes(32).hex())
    world = ClusterWorld(tmp_path / "peers", environment={"ATOLL_ENCRYPTION_KEY_FILE": str(key)})
    with contextlib.closing(world):
        for index in range(3):
            world.start(index)
            world.wait_ready(index)
        world.wait_all_alive()
        world.set_code("2+1")
        with world.client(0) as client:
            client.create_bucket("films")
            client.set_bucket_setting("films", "compression", {"compressed": True})
            assert client.bucket("films").encrypted
            half_compressible = random.randbytes(1 << 19).hex().encode()
            client.put("films", "a.mov", video(padding=9 << 20).replace(bytes(1 << 20), half_compressible))
        world.kill(2)
        answer = world.call("GET", "/v1/buckets/films/objects/a.mov?preview=small")
        assert shows(Preview(answer.body, ""), 384, 256)
