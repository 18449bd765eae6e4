"""What setup reads from ufw and firewalld, and the commands that it prints."""

from ipaddress import ip_network
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import AtollError
from peer.runtime.settings import PeerConfig
from tools.setup import firewall, system
from tools.setup.firewall_rules import (
    Link,
    Ports,
    allowed_by_firewalld,
    allowed_by_ufw,
    blocked_ports,
    for_clients,
    peer_senders,
    widened,
)
from tools.setup.host import DiskScan, Host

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
        ("Anywhere                   ALLOW IN    10.8.0.0/24", False),
        ("Anywhere                   ALLOW IN    10.0.0.0/8/udp", False),
        ("Anywhere                   ALLOW IN    10.0.0.0/8/tcp", True),
        ("7401/tcp                   ALLOW IN    10.8.0.0/24", True),
        ("Anywhere on eth0           ALLOW IN    Anywhere", True),
        ("Anywhere (v6) on wg0       ALLOW IN    Anywhere (v6)", False),
        ("Default: allow (incoming)", True),
    ],
)
def test_the_rules_of_ufw(rule, is_open):
    allowed = for_clients(allowed_by_ufw(f"{UFW}{rule}\n", "eth0"), Link("eth0", ip_network("10.0.0.0/24")))
    assert (not blocked_ports(API, 1, allowed)) == is_open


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


@given(
    st.lists(st.ip_addresses(network="10.0.0.0/22"), min_size=1, max_size=5), st.sampled_from(["eth0", "wg0"])
)
def test_advice_opens_the_peers_ports_only_to_them_and_the_own_network(addresses, interface):
    link, known = Link(interface, ip_network("10.0.1.0/24")), list(map(ip_network, addresses))
    wanted = [Ports(7402, 7465, "tcp", senders) for senders in peer_senders(link, known)]
    advised = widened(blocked_ports(wanted, 2, []), link)
    assert advised and not blocked_ports(wanted, 2, advised) and len(set(advised)) == len(advised)
    assert {rule.senders for rule in advised} <= {link.network, *(known if interface == "eth0" else ())}


ADDRESSES = {
    "192.0.2.7/24": "eth0",
    "10.8.0.1/24": "wg0",
    "10.9.0.1/32": "wg1",
    "100.70.0.1/32": "tailscale0",
}


def ufw_for_peers(*senders):
    rule = "sudo ufw allow from {} to any port 7402:7465 proto {}"
    return " && ".join(rule.format(sender, protocol) for sender in senders for protocol in ("tcp", "udp"))


@pytest.fixture
def warnings(monkeypatch):
    def look(outputs, has_other_machines=False, other_hosts=(), **options):
        outputs = outputs | {
            f"ip -o address show to {one.partition('/')[0]}": f"inet {one}" for one in ADDRESSES
        }
        interfaces = {one.partition("/")[0]: name for one, name in ADDRESSES.items()}

        def run(*words, **_):
            if (command := " ".join(words[3:])) not in outputs:
                raise AtollError("not found")
            return outputs[command]

        monkeypatch.setattr(system, "run", run)
        monkeypatch.setattr(firewall, "stable_addresses", lambda ipv6: interfaces)
        peer = PeerConfig(data=Path("/d"), **{"host": "0.0.0.0", "advertise": "192.0.2.7"} | options)
        host = Host("nas", dict.fromkeys(map(Path, "ab"), DiskScan()))
        found = firewall.warnings(host, peer, has_other_machines=has_other_machines, other_hosts=other_hosts)
        return [warning.rpartition(": ")[2] for warning in found]

    return look


def test_only_the_ports_that_are_needed_are_opened(warnings):
    ufw = {"ufw status verbose": UFW}
    clients = "sudo ufw allow 7400/tcp && sudo ufw allow 7401/tcp"
    peers = ufw_for_peers("192.0.2.0/24")
    assert warnings(ufw) == [clients] and warnings(ufw, True) == [clients, peers]
    assert warnings(ufw, True, trusted_proxies="127.0.0.1") == [peers]
    assert warnings({"ufw status verbose": f"{UFW}Anywhere ALLOW IN 192.0.2.9"}, True) == [clients]
    assert not warnings(ufw, True, host="127.0.0.1")
    assert not warnings({}, True) and not warnings({"ufw status verbose": "Status: inactive"}, True)
    assert not warnings({"ufw status verbose": f"{UFW}7400:7403 ALLOW IN Anywhere"}, True)


def test_firewalld_gets_the_zone_of_the_interface_or_else_its_default(warnings):
    listing = ZONE.format("7400/tcp")
    command = "sudo firewall-cmd --permanent --zone=home --add-port=7401/tcp && sudo firewall-cmd --reload"
    zoned = {
        "firewall-cmd --list-all": ZONE.format("7400-7401/tcp"),
        "firewall-cmd --get-zone-of-interface=eth0": "home\n",
        "firewall-cmd --zone=home --list-all": listing,
    }
    assert warnings(zoned) == warnings({"firewall-cmd --list-all": listing}) == [command]


def test_the_peers_ports_must_be_open_to_the_peers(warnings):
    def advice(rule, *others, advertise="192.0.2.7"):
        ufw = {"ufw status verbose": f"{UFW}{rule}"}
        return warnings(ufw, True, others, advertise=advertise, trusted_proxies="127.0.0.1")

    lan = "Anywhere ALLOW IN 192.0.2.0/24"
    assert not advice(lan) and not advice(lan, "192.0.2.8")
    assert advice(lan, "192.0.2.8", "198.51.100.8") == [ufw_for_peers("198.51.100.8/32")]
    assert advice("Anywhere ALLOW IN 192.0.2.8", "192.0.2.8", "192.0.2.9") == [ufw_for_peers("192.0.2.0/24")]
    for others in ((), ("10.8.0.2",), ("192.0.2.8",)):
        assert advice(lan, *others, advertise="10.8.0.1") == [ufw_for_peers("10.8.0.0/24")]
    assert not advice("Anywhere on wg0 ALLOW IN Anywhere", advertise="10.8.0.1")
    assert advice(lan, "10.9.0.2", advertise="10.9.0.1") == [ufw_for_peers("10.9.0.2/32")]
    assert advice("", advertise="10.9.0.1") == [ufw_for_peers(firewall.UNKNOWN_SENDER)]


def test_tailscale_passes_ufw_only_while_its_chain_is_in_use(warnings):
    def advice(rules):
        outputs = {"ufw status verbose": UFW, "iptables --list-rules": rules}
        return warnings(outputs, True, advertise="100.70.0.1", trusted_proxies="127.0.0.1")

    chain = "-A ts-input -i tailscale0 -j ACCEPT"
    assert not advice(f"-A INPUT -j ts-input\n{chain}")
    assert advice(chain) == advice("") == [ufw_for_peers("100.64.0.0/10")]


def test_firewalld_opens_the_peers_ports_only_to_their_network(warnings):
    def advice(network):
        rule = '\trule family="ipv4" source address="{}" port port="7402-7465" protocol="{}" accept\n'
        listing = (
            ZONE.format("7400-7401/tcp") + rule.format(network, "tcp") + rule.format("10.8.0.0/24", "udp")
        )
        return warnings({"firewall-cmd --list-all": listing}, True, advertise="10.8.0.1")

    assert not advice("10.8.0.0/24")
    assert advice("192.0.2.0/24") == [
        "sudo firewall-cmd --permanent --zone=home --add-rich-rule='rule family=ipv4 source address=10.8.0.0/24"
        " port port=7402-7465 protocol=tcp accept' && sudo firewall-cmd --reload"
    ]
