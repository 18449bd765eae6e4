"""The manual's timers under a real systemd. Their programs have tests of their own; here each only counts its runs."""

import pytest

from tests import ROOT
from tests.support.deploy import servers
from tests.support.deploy.servers import BARE, Server
from tests.support.documents import fences

pytestmark = pytest.mark.outside

PAGES = {"certificate": "security.md", "endpoints": "homes.md", "heartbeat": "alerts.md"}
VPN = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n[Install]\nWantedBy=multi-user.target\n"


def test_the_timers_run_on_a_machine_without_cron_and_after_its_reboot(tmp_path):
    with servers.site(tmp_path, installs=False) as site:
        server = Server(site, 1, {}, BARE)
        server.sh("test ! -e /usr/sbin/cron; cat > /etc/systemd/system/wg-quick@.service", VPN)
        for name, page in PAGES.items():
            [recipe] = [text for text in fences(ROOT / "docs" / page, "sh") if f"atoll-{name}.timer" in text]
            server.sh(f"cd /clone; {recipe}")
            program = f"/usr/local/sbin/atoll-{name}"
            server.sh(f"cat > {program}; chmod 700 {program}", f"#!/bin/sh\necho >> /root/{name}\n")
        server.reboot()
        server.sh("until [ $(cat endpoints | wc -l) -ge 3 ]; do sleep 2; done")
        for name in PAGES:
            assert server.sh(f"systemctl show --value -p NextElapseUSecRealtime atoll-{name}.timer").strip()
            server.sh(f"systemctl start atoll-{name}.service; test -s {name}")
