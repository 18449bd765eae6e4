"""Imitations of what Finder, Windows and Office send. They follow other servers' logs and documents, not runs of our own."""

import itertools
import os
from urllib.parse import quote, unquote
from xml.etree import ElementTree

import pytest

from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.dav.client import basic

XML = '<?xml version="1.0" encoding="utf-8" ?>\n'
LOCK = f"""{XML}<D:lockinfo xmlns:D="DAV:"><D:lockscope><D:exclusive/></D:lockscope><D:locktype><D:write/></D:locktype>
<D:owner><D:href>DESK\\ann</D:href></D:owner></D:lockinfo>""".encode()
MODIFIED = "Fri, 14 Jul 2017 02:40:00 GMT"
TIMES = f"""{XML}<D:propertyupdate xmlns:D="DAV:" xmlns:Z="urn:schemas-microsoft-com:"><D:set><D:prop>
<Z:Win32CreationTime>Mon, 01 Jan 2024 00:00:00 GMT</Z:Win32CreationTime>
<Z:Win32LastAccessTime>Tue, 02 Jan 2024 00:00:00 GMT</Z:Win32LastAccessTime>
<Z:Win32LastModifiedTime>{MODIFIED}</Z:Win32LastModifiedTime>
<Z:Win32FileAttributes>00000020</Z:Win32FileAttributes></D:prop></D:set></D:propertyupdate>""".encode()
STAT = ("getlastmodified", "getcontentlength", "creationdate", "resourcetype")
QUOTA = ("quota-available-bytes", "quota-used-bytes", "quota", "quotaused")
PHOTO = os.urandom(150_000)


class Desktop:
    """Sends each request to the next peer. Names are relative to a drive that keeps versions."""

    def __init__(self, cluster: ClusterWorld, bucket: str, agent: str) -> None:
        self.cluster, self.bucket, self.headers = cluster, bucket, {"User-Agent": agent}
        self._peers = itertools.cycle(range(3))
        assert (
            cluster.call("PUT", f"/v1/buckets/{bucket}/versioning", b'{"versioning": "enabled"}').status
            == 200
        )

    def sign_in(self, user: str, password: str) -> None:
        self.headers["Authorization"] = basic(f"{user}:{password}")

    def path(self, name: str) -> str:
        return name if name.startswith("/") else f"/dav/{self.bucket}/{quote(name)}"

    def send(self, status: int, method: str, name: str, body=None, **headers: str) -> Answer:
        fields = self.headers | {field.replace("_", "-"): value for field, value in headers.items()}
        answer = self.cluster.call(
            method, self.path(name), body, fields, peer=next(self._peers), authorised=False
        )
        assert answer.status == status, (method, name, answer)
        return answer

    def find(self, name: str, depth: int, *asked: str) -> dict[str, dict[str, str | None]]:
        """Name -> the properties that it has."""
        tags = "".join(f"<D:{tag}/>" for tag in asked)
        body = tags and f'{XML}<D:propfind xmlns:D="DAV:"><D:prop>{tags}</D:prop></D:propfind>'
        return self._granted(self.send(207, "PROPFIND", name, body.encode(), Depth=str(depth)))

    def set_times(self, name: str, **headers: str) -> None:
        (properties,) = self._granted(self.send(207, "PROPPATCH", name, TIMES, **headers)).values()
        assert len(properties) == 4

    def lock(self, name: str, status: int = 200, **headers: str) -> str:
        answer = self.send(status, "LOCK", name, LOCK, Timeout="Second-600", **headers)
        token = ElementTree.fromstring(answer.body).findtext(".//{DAV:}locktoken/{DAV:}href")
        assert answer.headers["lock-token"] == f"<{token}>"
        return f"<{token}>"

    def move(self, name: str, to: str, status: int = 201, **headers: str) -> None:
        self.send(status, "MOVE", name, Destination=f"https://ann@localhost{self.path(to)}", **headers)

    def history(self, key: str) -> list[int]:
        """The sizes of its versions, the newest first."""
        rows = self.cluster.json_of(f"/v1/buckets/{self.bucket}/versions")["versions"]
        return [row["size"] for row in rows if row["key"] == key and not row["marker"]]

    def link(self, key: str) -> str:
        body = f'{{"bucket": "{self.bucket}", "key": "{key}"}}'.encode()
        return "/s/" + self.cluster.call("POST", "/v1/shares", body).json["url"].rpartition("/s/")[2]

    def _granted(self, answer: Answer) -> dict[str, dict[str, str | None]]:
        return {
            unquote(response.findtext("{DAV:}href")).removeprefix(self.path("")): {
                element.tag.partition("}")[2]: element.text
                for element in response.findall("*[{DAV:}status='HTTP/1.1 200 OK']/{DAV:}prop/*")
            }
            for response in ElementTree.fromstring(answer.body)
        }


@pytest.fixture
def finder(cluster: ClusterWorld, bucket: str) -> Desktop:
    """It has mounted the drive."""
    finder = Desktop(cluster, bucket, "WebDAVFS/3.0.0 (03008000) Darwin/24.5.0 (arm64)")
    assert finder.send(401, "PROPFIND", "", Depth="0").headers["www-authenticate"].startswith("Basic realm=")
    finder.sign_in(*cluster.credentials)
    assert "2" in finder.send(200, "OPTIONS", "").headers["dav"], "it would mount read-only"
    assert finder.find("", 0, *QUOTA) == {"": {}}, "it would stall"
    for probe in ("._.", ".DS_Store", ".hidden", ".metadata_never_index", ".Spotlight-V100", "Contents"):
        finder.send(404, "PROPFIND", probe, Depth="0")
    return finder


def finder_writes(finder: Desktop, name: str, content: bytes) -> None:
    folder, slash, file = name.rpartition("/")
    files, tokens = {name: content, f"{folder}{slash}._{file}": bytes(4096)}, {}
    for path in files:
        finder.send(404, "PROPFIND", path, Depth="0")
        finder.send(201, "PUT", path, b"")
        tokens[path] = finder.lock(path, Depth="0")
    for path, body in reversed(files.items()):
        chunks = (body[at : at + 32_768] for at in range(0, len(body), 32_768))
        finder.send(204, "PUT", path, chunks, If=f"({tokens[path]})", X_Expected_Entity_Length=str(len(body)))
        finder.send(204, "UNLOCK", path, Lock_Token=tokens[path])


def test_finder_fills_renames_and_deletes_a_folder(finder: Desktop) -> None:
    finder.send(201, "MKCOL", "untitled folder")
    finder.move("untitled folder/", "Trip/")
    finder_writes(finder, "Trip/sea.jpg", PHOTO)
    assert finder.history("Trip/sea.jpg") == [len(PHOTO)]
    photo = finder.find("Trip/", 1, *STAT)["Trip/sea.jpg"]
    assert photo["getcontentlength"] == str(len(PHOTO)) and photo["getlastmodified"].endswith(" GMT")
    finder.move("Trip/", "Trips/")
    assert finder.send(206, "GET", "Trips/sea.jpg", Range="bytes=65000-").body == PHOTO[65_000:]
    for name in ("Trips/sea.jpg", "Trips/._sea.jpg", "Trips/"):
        finder.send(204, "DELETE", name)
    assert list(finder.find("", 1, *STAT)) == [""]


def test_finder_saves_through_a_temporary_folder_and_spells_names_decomposed(finder: Desktop) -> None:
    """Goal: the file keeps its key, history and link."""
    key, name, temporary = "B\u00fcro/caf\u00e9.txt", "Bu\u0308ro/cafe\u0301.txt", "Bu\u0308ro/a.sb-1f2e-Xy"
    finder.cluster.call("PUT", f"/v1/buckets/{finder.bucket}/objects/{quote(key)}", b"old")
    link = finder.link(key)
    assert finder.send(200, "GET", name).body == b"old"
    finder.send(201, "MKCOL", temporary)
    finder_writes(finder, f"{temporary}/new", b"newer")
    finder.move(name, f"{name}.sb-old")
    finder.move(f"{temporary}/new", name)
    finder.send(204, "DELETE", f"{name}.sb-old")
    finder.send(204, "DELETE", f"{temporary}/")
    assert [
        row["key"] for row in finder.cluster.json_of(f"/v1/buckets/{finder.bucket}/objects")["objects"]
    ] == [key]
    assert finder.history(key) == [5, 3]
    assert finder.cluster.call("GET", link, authorised=False).body == b"newer"


@pytest.fixture
def windows(cluster: ClusterWorld, bucket: str) -> Desktop:
    """It has mapped the drive. It asks at the server's root first, and writes no slash after folders."""
    windows = Desktop(cluster, bucket, "Microsoft-WebDAV-MiniRedir/10.0.22631")
    windows.headers["translate"] = "f"
    assert windows.send(200, "OPTIONS", "/").headers["ms-author-via"] == "DAV"
    assert (
        windows.send(401, "PUT", "early", PHOTO * 20).headers["www-authenticate"].startswith("Basic realm=")
    )
    access, secret = cluster.credentials
    windows.sign_in(f"DESK\\{access}", secret)
    for folder in ("/dav", f"/dav/{bucket}"):
        assert "2" in windows.send(200, "OPTIONS", folder).headers["dav"]
        assert len(windows.find(folder, 0)) == 1
        for probe in ("desktop.ini", "AutoRun.inf", "Thumbs.db"):
            windows.send(404, "PROPFIND", f"{folder}/{probe}", Depth="0")
    return windows


def windows_writes(windows: Desktop, name: str, content: bytes) -> None:
    windows.send(404, "PROPFIND", name, Depth="0")
    windows.send(201, "PUT", name, b"")
    token = windows.lock(name)
    windows.set_times(name, If=f"({token})")
    windows.send(200, "HEAD", name)
    windows.send(204, "PUT", name, content, If=f"({token})")
    windows.set_times(name, If=f"({token})")
    windows.send(204, "UNLOCK", name, Lock_Token=token.strip("<>"))


def test_explorer_fills_renames_and_deletes_a_folder(windows: Desktop) -> None:
    """Goal: a file has one version and its own time, and the folder whose name only begins alike stays."""
    for folder in ("New folder", "New folder (2)"):
        windows.send(201, "MKCOL", folder)
        windows.set_times(folder)
        windows_writes(windows, f"{folder}/sea.jpg", PHOTO)
    assert windows.history("New folder/sea.jpg") == [len(PHOTO)]
    windows.move("New folder", "New folder (2)", 412, Overwrite="F")
    windows.move("New folder", "New", Overwrite="F")
    assert windows.find("New", 1)["New/sea.jpg"]["getlastmodified"] == MODIFIED
    windows.send(204, "DELETE", "New")
    assert list(windows.find("", 1)) == ["", "New folder (2)/"]
    assert windows.send(200, "GET", "New folder (2)/sea.jpg").body == PHOTO


def test_a_windows_program_saves_through_temporary_files(windows: Desktop) -> None:
    windows_writes(windows, "plan.odt", b"old")
    link, token = windows.link("plan.odt"), windows.lock("plan.odt")
    windows_writes(windows, "~WRD0000.tmp", b"newer")
    windows.move("plan.odt", "~WRL0001.tmp", Overwrite="F", If=f"({token})")
    windows.move("~WRD0000.tmp", "plan.odt", Overwrite="F")
    windows.send(204, "DELETE", "~WRL0001.tmp")
    assert windows.history("plan.odt") == [5, 3]
    assert windows.cluster.call("GET", link, authorised=False).body == b"newer"


def test_office_holds_a_lock_while_it_edits(windows: Desktop) -> None:
    windows_writes(windows, "plan.docx", b"old")
    windows.headers["User-Agent"] = "Microsoft Office Word 2014"
    assert (
        windows.send(401, "HEAD", "plan.docx", Authorization="Bearer")
        .headers["www-authenticate"]
        .startswith("Basic")
    )
    windows.send(200, "HEAD", "")
    token = windows.lock("plan.docx")
    windows.send(423, "LOCK", "plan.docx", LOCK)
    windows.send(423, "PUT", "plan.docx", b"of a colleague")
    windows.send(200, "LOCK", "plan.docx", If=f"({token})", Timeout="Second-180")
    windows.send(204, "PUT", "plan.docx", b"newer", If=f"({token})")
    windows.set_times("plan.docx")
    windows.send(204, "UNLOCK", "plan.docx", Lock_Token=token)
    assert windows.history("plan.docx") == [5, 3]


def test_windows_opens_a_file_that_it_may_only_read(windows: Desktop) -> None:
    """Goal: it gets the lock without which it hangs, and that lock keeps nobody out."""
    windows_writes(windows, "plan.odt", b"old")
    user = f"reader-{windows.bucket}"
    windows.cluster.call("POST", "/v1/users", f'{{"name": "{user}", "tenant": "operators"}}'.encode())
    grants = (
        f'{{"user": "{user}", "grants": [{{"bucket": "{windows.bucket}", "read": true, "write": false}}]}}'
    )
    key, owner = (
        windows.cluster.call("POST", "/v1/keys", grants.encode()).json,
        windows.headers["Authorization"],
    )
    windows.sign_in(key["access_key"], key["secret_key"])
    token = windows.lock("plan.odt")
    windows.send(403, "PUT", "plan.odt", b"refused", If=f"({token})")
    windows.send(204, "PUT", "plan.odt", b"newer", Authorization=owner)
    assert windows.send(200, "GET", "plan.odt").body == b"newer"
    windows.send(204, "UNLOCK", "plan.odt", Lock_Token=token)
    windows.cluster.call("DELETE", f"/v1/users/{user}")
