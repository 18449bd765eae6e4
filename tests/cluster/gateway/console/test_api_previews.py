"""`?preview=` at objects, signed addresses and share links."""

import gzip
import json
import struct
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import urlsplit

import pytest
from PIL import ExifTags, Image

from tests.support.api.openapi_check import check
from tests.support.api.steps import put
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.console.photos import CAMERA, opened, photo, saved
from tests.support.waiting import wait_until

OBJECT = "/v1/buckets/{bucket}/objects/{key}"


def preview(cluster: ClusterWorld, bucket: str, key: str, size: str = "small", **headers: str) -> Answer:
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    answer = cluster.call("GET", f"/v1/buckets/{bucket}/objects/{key}?preview={size}", headers=sent)
    check(answer, "GET", OBJECT)
    return answer


def test_a_preview_is_small_upright_and_without_metadata(cluster: ClusterWorld, bucket: str) -> None:
    put(cluster, bucket, "a.JPG", photo(2560, 1920, turned=True), Content_Type="binary/octet-stream")
    small, large = preview(cluster, bucket, "a.JPG"), preview(cluster, bucket, "a.JPG", "large")
    assert (opened(small.body).size, opened(large.body).size) == ((240, 320), (1536, 2048))
    assert small.headers["content-type"] == "image/jpeg" and CAMERA.encode() not in small.body + large.body
    assert small.headers["cache-control"] == "private, no-cache"
    assert preview(cluster, bucket, "a.JPG", If_None_Match=small.headers["etag"]).status == 304
    assert preview(cluster, bucket, "a.JPG", "large", If_None_Match=small.headers["etag"]).status == 200
    head = cluster.call("HEAD", f"/v1/buckets/{bucket}/objects/a.JPG?preview=small")
    assert head.headers["content-length"] == str(len(small.body))
    put(cluster, bucket, "a.JPG", photo(100, 50))
    replaced = preview(cluster, bucket, "a.JPG", If_None_Match=small.headers["etag"])
    assert opened(replaced.body).size == (100, 50)
    listed = cluster.json_of(f"/v1/buckets/{bucket}/objects")["objects"]
    assert [one["key"] for one in listed] == ["a.JPG"]
    assert preview(cluster, bucket, "a.JPG", "huge").status == 400


def test_a_preview_tells_the_upright_pixels_and_the_time_taken(cluster: ClusterWorld, bucket: str) -> None:
    times = {"2024:06:01 12:30:00": " 2024-06-01T12:30:00", "0000:00:00 00:00:00": "", "soon\r\nx: y": ""}
    for written, told in times.items():
        exif = Image.Exif()
        exif[ExifTags.Base.Orientation] = 6
        exif.get_ifd(ExifTags.IFD.Exif)[ExifTags.Base.DateTimeOriginal] = written
        for ending in ("jpeg", "png", "webp", "avif", "tiff") if told else ("jpeg",):
            put(
                cluster,
                bucket,
                f"a.{ending}",
                saved(Image.new("RGB", (400, 30)), ending, exif=exif.tobytes()),
            )
            assert preview(cluster, bucket, f"a.{ending}").headers["x-atoll-picture"] == f"30x400{told}", (
                ending
            )
    link = cluster.call("POST", "/v1/shares", json.dumps({"bucket": bucket, "key": "a.png"}).encode()).json
    guest = cluster.call("GET", urlsplit(link["url"]).path + "?preview=small", authorised=False)
    assert guest.headers["content-type"] == "image/jpeg" and "x-atoll-picture" not in guest.headers


def test_every_format_is_decoded_in_confinement(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: no decoder needs a file, a thread or an import that the worker is denied."""
    grey = Image.new("RGB", (640, 400), (128, 128, 128))
    files = {f"a.{one}": saved(grey, one) for one in ("png", "gif", "webp", "avif", "bmp", "tiff")} | {
        "cmyk.jpg": saved(grey.convert("CMYK"), "JPEG"),
        "progressive.jpg": saved(grey, "JPEG", progressive=True),
        "two.jpg": saved(grey, "MPO", save_all=True, append_images=[grey]),
        "lzw.tif": saved(grey, "TIFF", compression="tiff_lzw"),
        "deep.png": saved(Image.new("I;16", grey.size, 128 << 8), "PNG"),
        "misnamed.png": saved(grey, "JPEG"),
        "clear.png": saved(Image.new("RGBA", grey.size, (128, 128, 128, 100)), "PNG"),
    }
    for name, content in files.items():
        put(cluster, bucket, name, content)
    put(cluster, bucket, "packed.bmp", gzip.compress(files["a.bmp"]), Content_Encoding="gzip")
    for name in (*files, "packed.bmp"):
        answer = preview(cluster, bucket, name)
        assert answer.status == 200, name
        made = opened(answer.body)
        assert made.size == (320, 200) and made.mode == ("RGBA" if name == "clear.png" else "RGB"), name
        assert abs(made.getchannel("G").getpixel((9, 9)) - 128) < 5, name


def test_files_without_a_preview_are_refused_with_the_reason(cluster: ClusterWorld, bucket: str) -> None:
    bmp = saved(Image.new("RGB", (1, 1)), "BMP")
    cases = {
        "a.txt": (b"words", "its type"),
        "a.svg": (b"<svg/>", "its type"),
        "empty.jpg": (b"", "damaged"),
        "cut.jpg": (photo()[:3000], "damaged"),
        "other.jpg": (saved(Image.new("RGB", (9, 9)), "PCX"), "damaged"),
        "large.bmp": (bmp[:18] + struct.pack("<ii", 8000, 8000) + bmp[26:], "too large"),
        "huge.bmp": (bmp[:18] + struct.pack("<ii", 60_000, 60_000) + bmp[26:], "too large"),
    }
    for name, (content, why) in cases.items():
        put(cluster, bucket, name, content)
        answer = preview(cluster, bucket, name)
        assert (answer.status, answer.code) == (415, "NoPreview") and why in answer.message, name
    packed = gzip.compress(bmp + bytes(64 << 20), 1)
    put(cluster, bucket, "packed.bmp", packed, Content_Encoding="gzip")
    assert "too large" in preview(cluster, bucket, "packed.bmp").message
    put(cluster, bucket, "good.jpg", photo())
    assert preview(cluster, bucket, "good.jpg").status == 200


def test_a_preview_is_judged_as_a_read_and_counts_as_no_download(cluster: ClusterWorld, bucket: str) -> None:
    def link(**asked: Any) -> str:
        made = cluster.call("POST", "/v1/shares", json.dumps({"bucket": bucket, **asked}).encode())
        return str(urlsplit(made.json["url"]).path)

    def as_guest(path: str) -> int:
        return cluster.call("GET", f"{path}?preview=small", authorised=False).status

    put(cluster, bucket, "p/a.jpg", photo())
    folder = link(prefix="p/")
    assert as_guest(f"{folder}/a.jpg") == as_guest(link(key="p/a.jpg")) == 200
    assert as_guest(link(key="p/a.jpg", downloads=1)) == 415
    assert as_guest(link(key="p/a.jpg", password="correct horse")) == 401
    assert as_guest(f"/v1/buckets/{bucket}/objects/p/a.jpg") == 401
    put(cluster, bucket, "p/odd.jpg", bytes(600_000))
    put(
        cluster,
        bucket,
        "p/a.txt",
        gzip.compress(b"word " * 10**6),
        Content_Encoding="gzip",
        Content_Type="text/plain",
    )
    odd, text = (
        cluster.call("GET", f"{folder}/{name}", authorised=False, headers={"Accept": "text/html"}).body
        for name in ("odd.jpg", "a.txt")
    )
    assert b'src="?preview=large&amp;show=true"' in odd and text.count(b"word ") == 65_536 // 5
    assert as_guest(f"{folder}/odd.jpg") == 415
    whole = cluster.call("GET", f"{folder}/odd.jpg?preview=large&show=true", authorised=False)
    assert whole.body == bytes(600_000) and whole.headers["content-type"] == "image/jpeg"
    shares = [one for one in cluster.json_of("/v1/shares")["shares"] if one["bucket"] == bucket]
    assert {one["used"] for one in shares} == {0}
    assert cluster.call("DELETE", f"/v1/buckets/{bucket}/objects/p/a.jpg").status == 204
    assert as_guest(f"{folder}/a.jpg") == 404


@pytest.mark.parametrize("end", ["revoked", pytest.param("expired", marks=pytest.mark.slow)])
def test_a_link_that_has_ended_gives_no_cached_preview(cluster: ClusterWorld, bucket: str, end: str) -> None:
    def as_guest(query: str = "", **headers: str) -> Answer:
        return cluster.call(
            "GET", f"{urlsplit(link['url']).path}/a.jpg{query}", None, headers, authorised=False
        )

    def expires_soon() -> bool:
        soon = json.dumps({"expires": (datetime.now(UTC) + timedelta(seconds=2)).isoformat()})
        return cluster.call("PATCH", f"/v1/shares/{link['id']}", soon.encode()).status == 200

    put(cluster, bucket, "p/a.jpg", photo())
    link = cluster.call("POST", "/v1/shares", json.dumps({"bucket": bucket, "prefix": "p/"}).encode()).json
    etags = {
        query: as_guest(query).headers["etag"] for query in ("?preview=small", "?preview=large&show=true")
    }
    if end == "revoked":
        assert cluster.call("DELETE", f"/v1/shares/{link['id']}").status == 204
    else:
        wait_until(expires_soon, "the link has an end", 60.0)
    wait_until(lambda: as_guest().status in (404, 410), "the file itself is refused", 60.0)
    for query, etag in etags.items():
        assert (
            as_guest(query).status == as_guest(query, **{"If-None-Match": etag}).status == as_guest().status
        )
