"""The tests. No test imports another; docs/internals/testing.md says how to run them.

unit/<package>/      no sockets, no processes: `make check`
sim/                 seeded simulations
spec/                models of the consensus, which Spin checks
cluster/<package>/   real sockets, peers and clients
browser/             the page in Chromium
terminal/            `atoll top`, driven by keys
repo/                layers, documents, released names
support/             all that tests share
data/                recordings and stored formats
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
FIXTURES = ROOT / "tests" / "data"
