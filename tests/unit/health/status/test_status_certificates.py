"""When a certificate no longer fits its machine's address."""

import pytest

from peer.health.status.reasons import is_left_behind, warnings_of


@pytest.mark.parametrize(
    ("names", "present", "expected"),
    [
        (["10.0.0.1"], "192.168.1.5", True),
        (["10.0.0.2"], "10.0.0.3", True),  # renewed after an earlier move
        (["10.0.0.1", "10.0.0.3"], "10.0.0.3", False),
        (["10.0.0.9"], "10.0.0.1", False),  # a floating address
        (["203.0.113.7", "::1"], "10.0.0.3", False),  # behind a NAT
        (["files.home.test"], "10.0.0.3", False),
        (["10.0.0.1"], "nas-1", False),
    ],
)
def test_only_a_former_address_counts(names, present, expected):
    assert is_left_behind(names, "10.0.0.1", present) == expected


@pytest.mark.parametrize(("name", "refused"), [("localhost", True), ("files.home.test", False)])
def test_clients_still_come_by_a_name(name, refused):
    tls = {
        "names": ["10.0.0.1", name],
        "lacks": "10.0.0.3",
        "not_after": "",
        "expires_in_s": 1 << 30,
        "problem": "",
    }
    (warning,) = warnings_of([("nas-1", {"tls": tls}, ())])
    assert "10.0.0.3" in warning.message and ("refused" in warning.to_record()) == refused
