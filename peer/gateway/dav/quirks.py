"""The quirks of clients that are recognised by their User-Agent. Browsers are recognised in `peer.gateway.api.browsers`."""

import re
from typing import Final, NamedTuple

from peer.gateway.api.context import Call


class Quirk(NamedTuple):
    agent_pattern: str
    source: str
    since_darwin: tuple[int, int] = (0, 0)
    """A client that names no version of Darwin counts as new."""

    def applies(self, call: Call) -> bool:
        agent = call.request.headers.get("User-Agent", "")
        if not re.search(self.agent_pattern, agent):
            return False
        darwin = re.search(r"Darwin/(\d{1,3})\.(\d{1,3})", agent)
        return not darwin or (int(darwin[1]), int(darwin[2])) >= self.since_darwin


_FINDER: Final = "^WebDAV(FS|Lib)"
_WEBDAVFS: Final = "github.com/apple-oss-distributions/webdavfs, mount.tproj"
_WINDOWS: Final = "^Microsoft-WebDAV"

DECOMPOSES_NAMES: Final = Quirk(_FINDER, "sabre.io/dav/clients/finder, Character sets")
"""Sends every name as NFD. New names are stored as NFC, and its spellings are not noted (DAVNAME-3)."""
EQUATES_FORMS: Final = Quirk("Darwin/", "github.com/tailscale/tailscale/pull/20512")
"""Apple's apps decompose the names that they are shown, and take them for the same. Listed forms are not noted."""
PROBES_METADATA: Final = Quirk(_FINDER, "sabre.io/dav/clients/finder, Excessive requests")
"""Asks for `._NAME` and `.DS_Store` everywhere, and never means a folder. Only a file is looked up."""
STALLS_ON_QUOTA: Final = Quirk(_FINDER, "github.com/cryptomator/webdav-nio-adapter/issues/107", (24, 4))
"""From macOS 15.4 on, mounting stalls if the server reports quotas. It gets none."""
MISREADS_ERRORS: Final = Quirk(_FINDER, f"{_WEBDAVFS}/webdav_network.c, translate_status_to_error")
"""Takes 409, 410 and each 5xx but 507 for a missing file, and may then store an empty one. It gets 423."""
CREATES_BLINDLY: Final = Quirk("^WebDAVFS", f"{_WEBDAVFS}/webdav_network.c, network_create and network_fsync")
"""Creates a file by a PUT without body, length or lock, also after a proxy's 502. Such a PUT empties no file."""
VALIDATES_BY_DATE: Final = Quirk("^WebDAVFS", f"{_WEBDAVFS}/webdav_network.c, network_open")
"""Reopens and resumes by the Last-Modified of its GET, which it uses for nothing else. That is made from the ETag."""
MISREADS_AMPERSANDS: Final = Quirk(_FINDER, f"{_WEBDAVFS}/webdav_parse.c, parser_opendir_add")
"""Garbles an href with more than one `&amp;`. It gets `%26`."""
COUNTS_BYTES: Final = Quirk(_FINDER, f"{_WEBDAVFS}/webdav_parse.c, GetComponentName")
"""Hides names of over 255 bytes. They are listed under aliases."""
RESERVES_NAMES: Final = Quirk(_WINDOWS, "superuser.com/questions/158925, which quotes Microsoft's rules")
"""Cannot use names such as `a:b` or `nul`. They are listed under aliases."""
OPENS_BY_DISPLAYNAME: Final = Quirk(_WINDOWS, "sabre.io/dav/clients/windows, displayname support")
"""Older versions take `displayname` for the address. It gets no titles of drives, which may be no file names."""
NEEDS_EXACT_NAMES: Final = Quirk("^rclone/", "its manual, --no-unicode-normalization; test_dav_programs.py")
"""Matches Unicode forms itself. If it found one file under two names, a move between them would delete it."""
DELETES_AFTER_FAILURE: Final = Quirk("^rclone/", "test_dav_programs.py, which shows it with rclone itself")
"""Deletes a file after a failed upload, taking it for a fragment. It is the intact previous file, so that is refused."""
