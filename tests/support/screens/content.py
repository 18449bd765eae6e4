"""Users, drives and files that look real, stored through the public HTTP API."""

import json
import struct
import zlib
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from pyrage import x25519

from tests.support.accounts.provider import Provider
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.console.media import video
from tests.support.console.photos import photo
from tests.support.screens import papers

PASSWORD: Final = "correct horse battery"
OPERATOR: Final = "olga"
USER: Final = "ann"
CONFINED: Final = "kim"
OTHERS: Final = ("ben", "clara", "david", "emma")
KB: Final = 1000
MB: Final = 1000 * KB
FOLDER: Final = "2026/Lofoten/"
ALBUM: Final = "Summer/"
SKIES: Final = {
    "hamnoy-sunrise-01.jpg": ("#f6c9a0", "#eaa08a", "#54789a", "#14303f"),
    "hamnoy-sunrise-02.jpg": ("#f3d9b0", "#e7b28f", "#6a88a3", "#1c3947"),
    "hamnoy-sunrise-03.jpg": ("#e8b4a0", "#c97f80", "#465f86", "#10243a"),
    "kvalvika-beach.jpg": ("#bcd9e8", "#e3eef0", "#4f8f94", "#c9b48c"),
    "svolvaer-panorama.jpg": ("#9fb9cf", "#d8e0e4", "#39586b", "#1a2c36"),
}
"""Name of a picture -> two colours of its sky and two of its sea."""
FILES: Final = {
    "aurora-over-reine.mp4": 96 * MB,
    "boat-trip.mp4": 41 * MB,
    "ferry-tickets.pdf": 184 * KB,
    "route.gpx": 642 * KB,
    "sketches-2025.zip": 31 * MB,
    "storm-at-night.wav": 9 * MB,
    **dict.fromkeys(SKIES, 2 * MB),
    "Cabin and harbour/cabin.jpg": 1 * MB,
    "Prints for Grandma/kitchen-wall.jpg": 1 * MB,
    "Raw/DSC_0412.nef": 24 * MB,
}
TEXTS: Final = {
    "equipment.md": "# Equipment\n\n- two cameras, four batteries\n- tripod\n- filters: ND8, ND64\n- dry bags\n",
    "to-do-before-printing.txt": "1. Straighten the horizon of kvalvika-beach\n2. Ask Ben which frame he likes\n",
}
TYPES: Final = {
    "jpg": "image/jpeg", "mp4": "video/mp4", "pdf": "application/pdf", "gpx": "application/gpx+xml",
    "zip": "application/zip", "wav": "audio/wav", "nef": "image/x-nikon-nef", "md": "text/markdown", "txt": "text/plain",
}  # fmt: skip


class Person(NamedTuple):
    """A user, with the token of a session."""

    name: str
    token: str


class Content:
    """What `fill` has stored. `drives` has the name of each drive's bucket by title. Under `file` and `folder` it has the
    last parts of two share links, and under `tenant` that of USER."""

    def __init__(self, world: ClusterWorld, mark: str) -> None:
        self._world = world
        self._mark = mark
        self.people: dict[str, Person] = {}
        self.drives: dict[str, str] = {}

    def name(self, name: str) -> str:
        """The user's name on the cluster. On a shared cluster it ends with a mark."""
        return name + self._mark

    def call(self, method: str, path: str, body: Any = None, person: str = "", **headers: str) -> Answer:
        """Send a request, which must succeed, as `person` or with the root key. A `body` that is not bytes is sent as
        JSON."""
        if person:
            headers["Authorization"] = f"Bearer {self.people[person].token}"
        if body is not None and not isinstance(body, bytes):
            body = json.dumps(body).encode()
        answer = self._world.call(method, path, body, headers)
        assert answer.status < 300, f"{method} {path}: {answer.status} {answer.body[:500]!r}"
        return answer

    def account(self, name: str, role: str = "user", **more: Any) -> None:
        """Create a user, and sign in."""
        wanted = {"name": self.name(name), "password": PASSWORD, "role": role, **more}
        self.call("POST", "/v1/users", wanted | {"email": f"{self.name(name)}@example.org"})
        signed = self.call("POST", "/v1/auth/login", {"user": self.name(name), "password": PASSWORD})
        self.people[name] = Person(self.name(name), signed.json["token"])

    def drive(self, title: str) -> None:
        """Create a drive of USER that keeps old versions."""
        bucket = f"{title}-{self._mark or 'home'}".replace("_", "-").strip("-")
        self.call("PUT", f"/v1/buckets/{bucket}", {"title": title, "shards": 4}, USER)
        self.call("PUT", f"/v1/buckets/{bucket}/versioning", {"versioning": "enabled"}, USER)
        self.drives[title] = bucket

    def put(self, drive: str, key: str, content: bytes) -> None:
        path = f"/v1/buckets/{self.drives[drive]}/objects/{quote(key, safe='')}"
        self.call("PUT", path, content, USER, **{"Content-Type": TYPES.get(key.rpartition(".")[2], "")})


def fill(world: ClusterWorld, mark: str = "", *, small: bool = False, usb: Path | None = None) -> Content:
    """Create users, drives, files with old versions, a deleted file, and links.

    `mark` is added to all names, for clusters that others use as well. `small` makes files of about 100 bytes and leaves
    out OTHERS. `usb` is the folder of the backup, by default one beside the peers' directories.
    """
    content = Content(world, mark)
    content.account(OPERATOR, "operator")
    for name in (USER, *(() if small else OTHERS)):
        content.account(name)
    limits = {"bytes": 500 * MB}
    content.call("PATCH", f"/v1/tenants/{content.name(USER)}", {"limits": limits})
    for title in ("family", "music", "photos", "work"):
        content.drive(title)
    for name, size in FILES.items():
        content.put("photos", FOLDER + name, _bytes(name, 100 if small else size))
    for name, text in TEXTS.items():
        content.put("photos", FOLDER + name, text.encode())
    for _ in range(2):
        name = "hamnoy-sunrise-01.jpg"
        content.put("photos", FOLDER + name, _bytes(name, 100 if small else FILES[name]))
    for number in range(4 if small else 22):
        name = (
            "the long evening on which we missed the ferry.jpg" if number == 21 else f"IMG_{number + 1}.jpg"
        )
        made = photo(*((40, 30) if small else (2400, 1800)), seed=number, turned=number % 3 == 1, grain=True)
        content.put("family", ALBUM + name, made)
    content.put("family", ALBUM + "Best/notes.txt", b"x")
    content.put("family", ALBUM + "IMG_3.mp4", video(codec="libx265", container="mp4", sound=True))
    content.put("photos", FOLDER + "blurred.jpg", b"blurred")
    content.call("DELETE", _path(content, "blurred.jpg"), None, USER)
    _leave_untidy(content, 100 if small else 6 * MB)
    shared = {"bucket": content.drives["photos"]}
    for name, what in {
        "file": {"key": f"{FOLDER}hamnoy-sunrise-01.jpg"},
        "folder": {"prefix": f"{FOLDER}Prints for Grandma/"},
        "album": {"bucket": content.drives["family"], "prefix": ALBUM},
    }.items():
        made = content.call("POST", "/v1/shares", shared | what, USER).json
        content.drives[name] = made["url"].partition("/s/")[2]
    _papers(content)
    if not small:
        _share_with_people(content)
    content.call("POST", "/v1/keys", {"label": "laptop, restic"}, USER)
    _set_up(content)
    _policies(content)
    if not small:
        (folder := usb or world.layout.data.with_name("usb")).mkdir()
        recipient = str(x25519.Identity.generate().to_public())
        with Provider() as provider:
            content.call("PUT", "/v1/providers/keycloak", provider.settings(label="Keycloak"))
        content.call("PUT", "/v1/backups/usb", {"to": str(folder), "encrypt_to": recipient})
    return content


def _share_with_people(content: Content) -> None:
    first, second = (content.name(name) for name in OTHERS[:2])
    for drive, what in (
        ("photos", {"key": f"{FOLDER}hamnoy-sunrise-01.jpg", "user": first, "edit": True}),
        ("photos", {"prefix": FOLDER, "user": second}),
        ("family", {"prefix": ALBUM, "user": first}),
    ):
        content.call("POST", "/v1/shares", {"bucket": content.drives[drive]} | what, USER)


def _set_up(content: Content) -> None:
    """Make a part of the drive `music` public and give it rules; lock `work`."""
    music = content.drives["music"]
    read = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{music}/choir/*",
    }
    keep = read | {"Sid": "KeepMasters", "Effect": "Deny", "Action": "s3:DeleteObjectVersion"}
    drafts = {"id": "drafts", "filter": {"prefix": "drafts/", "tags": {"keep": "no"}}, "expire": {"days": 90}}
    for name, value in {
        "policy": {"policy": json.dumps({"Version": "2012-10-17", "Statement": [read, keep]})},
        "cors": {"rules": [{"origins": ["https://choir.example.org"], "methods": ["GET", "HEAD"]}]},
        "lifecycle": {"rules": [{"id": "old-versions", "expire_old": {"days": 30}}, drafts]},
    }.items():
        content.call("PUT", f"/v1/buckets/{music}/{name}", value, USER)
    content.call("PATCH", f"/v1/buckets/{music}", {"limits": {"bytes": 50 * MB}})
    content.call("PUT", f"/v1/buckets/{content.drives['work']}/lock", {}, USER)


def _policies(content: Content) -> None:
    """Add a user who has only a home folder, through a group, and a key that only reads."""
    tenant = content.drives["tenant"] = content.name(USER)
    content.call(
        "PUT", f"/v1/policies/home?tenant={tenant}", {"policy": home_policy(content.drives["family"])}
    )
    content.call("PUT", f"/v1/groups/children?tenant={tenant}", {"policies": ["home"]})
    content.account(CONFINED, tenant=tenant, groups=["children"])
    content.call("POST", "/v1/keys", {"label": "picture frame", "policies": ["readonly"]}, USER)


def _papers(content: Content) -> None:
    content.drive("papers")
    path = f"/v1/buckets/{content.drives['papers']}"
    content.call("PUT", f"{path}/lock", {"mode": "governance", "days": 30}, USER)
    content.put("papers", "plan.md", papers.PLAN.encode())
    content.put("papers", "sky.png", picture(*SKIES["kvalvika-beach.jpg"], width=300, height=120))
    described = {
        "x-atoll-tags": "trip=Lofoten&settled=no",
        "x-atoll-meta-author": "Ben",
        "Content-Type": "text/csv",
    }
    content.call("PUT", f"{path}/objects/costs.csv", papers.COSTS.encode("cp1252"), USER, **described)


def _leave_untidy(content: Content, size: int) -> None:
    """Leave a deleted folder and an unfinished upload."""
    path = f"/v1/buckets/{content.drives['family']}"
    keys = ["Taxes/2025/Letter from the tax office about the second correction.pdf", "Taxes/receipts.zip"]
    for key in keys:
        content.put("family", key, bytes(size))
    content.call("POST", f"{path}/delete", {"objects": [{"key": key} for key in keys], "batch": "1.0"}, USER)
    upload = content.call("POST", f"{path}/uploads/wedding.mp4", b"", USER).json["upload"]
    content.call("PUT", f"{path}/uploads/wedding.mp4?upload={upload}&part=1", bytes(size), USER)


def _path(content: Content, name: str) -> str:
    return f"/v1/buckets/{content.drives['photos']}/objects/{quote(FOLDER + name, safe='')}"


def _bytes(name: str, size: int) -> bytes:
    """The content of a file: a picture if SKIES has its name, filled up with zeros to `size`."""
    colours = SKIES.get(name)
    return (picture(*colours) if colours else b"").ljust(size, b"\0")


def picture(*colours: str, width: int = 600, height: int = 400) -> bytes:
    """A PNG with two gradients, one above the other."""
    edges = [tuple(bytes.fromhex(colour[1:])) for colour in colours]
    rows = []
    for y in range(height):
        half, at = divmod(2 * y / height, 1)
        first, second = edges[2 * int(half)], edges[2 * int(half) + 1]
        pixel = bytes(round(a + (b - a) * at) for a, b in zip(first, second, strict=True))
        rows.append(b"\0" + pixel * width)
    head = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    parts = ((b"IHDR", head), (b"IDAT", zlib.compress(b"".join(rows))), (b"IEND", b""))
    packed = (struct.pack(">I", len(data)) + kind + data + _sum(kind + data) for kind, data in parts)
    return b"\x89PNG\r\n\x1a\n" + b"".join(packed)


def _sum(data: bytes) -> bytes:
    return struct.pack(">I", zlib.crc32(data))


def home_policy(bucket: str) -> str:
    """A policy that allows only the user's own folder below `home/`."""
    own, arn = "home/${aws:username}/*", f"arn:aws:s3:::{bucket}"
    statements = [
        {"Effect": "Allow", "Action": "s3:ListBucket*", "Resource": arn, "Condition": {"StringLike": {"s3:prefix": own}}},
        {"Effect": "Allow", "Action": "s3:*", "Resource": f"{arn}/{own}"},
    ]  # fmt: skip
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, indent=2)
