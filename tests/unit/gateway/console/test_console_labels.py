"""The words on the page's buttons."""

import re

from peer.gateway.console.pages import pages

UNUSUAL = re.compile(r'"(?:Go on|Count|[A-Z][a-z]+ (?:it|them)|Delete for ever)…?"|`Go on |\} wait`')


def test_buttons_have_the_labels_that_users_know_from_other_programs() -> None:
    """Goal: "Continue", "Stop", "Create", "Delete forever"; never "Go on" or "Stop it"."""
    found = {
        (path.split("/", 3)[3], label)
        for path, file in pages().assets.items()
        if file.type != "image/png"
        for label in UNUSUAL.findall(file.content.decode())
    }
    assert not found
