"""Steps that the stories of setup share, on the machines of `stand_in`."""

import stat


def found(site):
    """A server with a backup and a file. Returns it, its kit and the backup's folder."""
    server, folder = site.machine("nas-1"), site.home / "usb/atoll"
    assert server.setup("--backup", folder).count("ok: ") == 2
    server.atoll("mb", "photos")
    store(server, "first")
    return server, take_kit(server), folder


def take_kit(server, name="atoll-kit"):
    path = server.home / name
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    text = path.read_text()
    path.unlink()
    return text


def store(server, name):
    with server.client() as client:
        client.put("photos", name, name.encode())
    server.atoll("backup", "status", "main", "--wait")


def names(server):
    with server.client() as client:
        return {entry.key for entry in client.list("photos")}
