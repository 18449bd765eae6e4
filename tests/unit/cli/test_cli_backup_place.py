"""Which machine `atoll backup add --to FOLDER` means."""

from types import SimpleNamespace
from typing import Any

import pytest

from tools.cli.backup import commands


@pytest.mark.parametrize(
    ("own_addresses", "host_name", "place"),
    [
        ({"a"}, "nas-1", "nas-1:/mnt/usb"),
        ({"b"}, "nas-1", "nas-2:/mnt/usb"),
        ({"a", "b"}, "nas-1", "nas-1:/mnt/usb"),
        (set(), "nas-1", "nas-1:/mnt/usb"),
        (set(), "laptop", "/mnt/usb"),
    ],
    ids=["usual", "swapped disks", "one host", "behind a router", "outside"],
)
def test_a_folder_is_on_the_machine_whose_peers_run_here(
    monkeypatch: pytest.MonkeyPatch, own_addresses: set[str], host_name: str, place: str
) -> None:
    nodes = [
        SimpleNamespace(raw={"zone": zone, "host": host}) for zone, host in (("nas-1", "a"), ("nas-2", "b"))
    ]
    client: Any = SimpleNamespace(nodes=lambda: nodes)
    monkeypatch.setattr(commands, "current", lambda: SimpleNamespace(endpoint=None))
    monkeypatch.setattr("socket.gethostname", lambda: host_name)
    monkeypatch.setattr(commands, "is_own", own_addresses.__contains__)
    assert commands._place(client, "/mnt/usb") == place
