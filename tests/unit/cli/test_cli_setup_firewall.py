"""What setup reads from ufw and firewalld, and the commands that it prints."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.errors import AtollError
from peer.runtime.settings import PeerConfig
from tools.cli.setup import firewall, system
from tools.cli.setup.firewall import Ports, allowed_by_firewalld, allowed_by_ufw, blocked_ports
from tools.cli.setup.host import DiskScan, Host

UFW = "Status: active\nDefault: deny (incoming), allow (outgoing), disabled (routed)\n\nTo   Action   From\n"
ZONE = "home (active)\n  target: default\n  services: ssh\n  ports: {}\n  source-ports: 7401/tcp\n  rich rules:\n"
API = [Ports(7401, 7401, "tcp")]


@pytest.mark.parametrize(
    ("rule", "is_open"),
    [
        ("22/tcp                     LIMIT IN    Anywhere", False),
        ("22/tcp (OpenSSH (v6))      ALLOW IN    Anywhere (v6)", False),
        ("7401                       ALLOW IN    Anywhere", True),
        ("7401/udp                   ALLOW IN    Anywhere", False),
        ("7401/tcp                   ALLOW OUT   Anywhere", False),
        ("7401/tcp                   DENY IN     Anywhere", False),
        ("80,7400:7465/tcp           ALLOW IN    10.0.0.0/8                 # mine", True),
        ("10.0.0.1 7401/tcp          ALLOW IN    Anywhere", True),
        ("10.0.0.0/8/udp             ALLOW IN    Anywhere", False),
        ("Anywhere                   ALLOW IN    10.0.0.0/8", True),
        ("Anywhere                   ALLOW IN    10.0.0.9", False),
        ("Anywhere on eth0           ALLOW IN    Anywhere", True),
        ("Anywhere (v6) on wg0       ALLOW IN    Anywhere (v6)", False),
        ("Default: allow (incoming)", True),
    ],
)
def test_the_rules_of_ufw(rule, is_open):
    assert (not blocked_ports(API, 1, allowed_by_ufw(f"{UFW}{rule}\n", "eth0"))) == is_open


@pytest.mark.parametrize(
    ("listing", "is_open"),
    [
        (ZONE.format(""), False),
        (ZONE.format("80/tcp 7401/udp"), False),
        (ZONE.format("1025-65535/udp 1025-65535/tcp"), True),
        (ZONE.replace("default", "ACCEPT"), True),
        (ZONE + '\trule family="ipv4" port port="7400-7401" protocol="tcp" accept', True),
        (ZONE + '\trule family="ipv4" port port="7401" protocol="tcp" reject', False),
    ],
)
def test_the_zones_of_firewalld(listing, is_open):
    assert (not blocked_ports(API, 1, allowed_by_firewalld(listing))) == is_open


@given(st.integers(1, 60_000), st.integers(0, 70), st.integers(1, 70), st.sampled_from(["tcp", "udp"]))
def test_the_rule_that_setup_prints_is_read_as_opening_its_ports(first, more, used, protocol):
    wanted = [ports := Ports(first, first + more, protocol)]
    assert blocked_ports(wanted, used, allowed_by_ufw(UFW, "")) == wanted
    assert not blocked_ports(wanted, used, allowed_by_ufw(f"{UFW}{ports.text(':')} ALLOW IN Anywhere", ""))
    assert not blocked_ports(wanted, used, allowed_by_firewalld(ZONE.format(ports.text("-"))))


@pytest.fixture
def warnings(monkeypatch):
    def look(outputs, has_other_machines=False, **options):
        def run(*words, **_):
            if (command := " ".join(words[3:])) not in outputs:
                raise AtollError("not found")
            return outputs[command]

        monkeypatch.setattr(system, "run", run)
        monkeypatch.setattr(firewall, "stable_addresses", lambda ipv6: {"192.0.2.7": "eth0"})
        peer = PeerConfig(data=Path("/d"), **{"host": "0.0.0.0", "advertise": "192.0.2.7"} | options)
        host = Host("nas", dict.fromkeys(map(Path, "ab"), DiskScan()))
        found = firewall.warnings(host, peer, has_other_machines=has_other_machines)
        return [warning.rpartition(": ")[2] for warning in found]

    return look


def test_only_the_ports_that_are_needed_are_opened(warnings):
    ufw = {"ufw status verbose": UFW}
    clients = "sudo ufw allow 7400/tcp && sudo ufw allow 7401/tcp"
    peers = "sudo ufw allow 7402:7465/tcp && sudo ufw allow 7402:7465/udp"
    assert warnings(ufw) == [clients] and warnings(ufw, True) == [clients, peers]
    assert warnings(ufw, True, trusted_proxies="127.0.0.1") == [peers]
    assert warnings({"ufw status verbose": f"{UFW}Anywhere ALLOW IN 10.0.0.9"}, True) == [clients]
    assert not warnings(ufw, True, host="127.0.0.1")
    assert not warnings({}, True) and not warnings({"ufw status verbose": "Status: inactive"}, True)
    assert not warnings({"ufw status verbose": f"{UFW}7400:7403 ALLOW IN Anywhere"}, True)


def test_firewalld_gets_the_zone_of_the_interface_or_else_its_default(warnings):
    listing = ZONE.format("7400/tcp")
    command = "sudo firewall-cmd --permanent --zone=home --add-port=7401/tcp && sudo firewall-cmd --reload"
    zoned = {
        "firewall-cmd --get-zone-of-interface=eth0": "home\n",
        "firewall-cmd --zone=home --list-all": listing,
    }
    assert warnings(zoned) == warnings({"firewall-cmd --list-all": listing}) == [command]
