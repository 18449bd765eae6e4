"""Clients that record what they ask and are answered, for `tools.lab.sim.judges.linear`."""

import random
import time
from dataclasses import replace

from atoll.client import Client
from atoll.errors import Conflict, NotFound, Unavailable, UnknownOutcome
from tests.support.cluster.tools import Paced
from tools.lab.sim.judges import linear
from tools.lab.sim.judges.linear import Op

KEYS = ("a", "b")
SIZES = (100, 100, 100, 100_000)
"""Most values fit into their head; some need a chunk."""


class Recorder(Paced):
    """Reads and writes a few keys, mostly on conditions. Its client must not retry: a put could take effect twice."""

    def __init__(self, client: Client, bucket: str, who: int) -> None:
        super().__init__(f"recorder {who}")
        self._client, self._bucket, self._who = client, bucket, who
        self._rng = random.Random(who)
        self._last_read: dict[str, tuple[str, str]] = {}  # by key: value and ETag
        self.history: list[Op] = []
        self.errors: list[str] = []

    def _step(self, number: int) -> None:
        key, value = self._rng.choice(KEYS), f"{self._who}.{number}"
        kind = self._rng.choice((linear.GET, linear.GET, linear.PUT, linear.PUT_IF_MATCH))
        expect = self._last_read.get(key, (None,))[0] if kind == linear.PUT_IF_MATCH else None
        if kind == linear.PUT_IF_MATCH and expect is None:
            kind = linear.PUT_IF_ABSENT
        op = Op(str(self._who), kind, key, time.monotonic(), 0.0, expect=expect)
        try:
            if kind == linear.GET:
                op = replace(op, output=self._get(key))
            else:
                self._put(op := replace(op, value=value))
        except NotFound:
            op = replace(op, outcome=linear.ABSENT)
        except Conflict:
            op = replace(op, outcome=linear.MISMATCH)
        except Unavailable as error:
            op = replace(op, outcome=linear.UNKNOWN if isinstance(error, UnknownOutcome) else linear.FAILED)
            self.errors.append(f"{op}: {error}")
        self.history.append(replace(op, end=time.monotonic()))

    def _get(self, key: str) -> str:
        found = self._client.get(self._bucket, key)
        value = found.read().decode().strip()
        self._last_read[key] = value, found.info.etag
        return value

    def _put(self, op: Op) -> None:
        self._client.put(
            self._bucket,
            op.key,
            op.value.ljust(self._rng.choice(SIZES)).encode(),
            if_match=self._last_read[op.key][1] if op.kind == linear.PUT_IF_MATCH else None,
            if_none_match="*" if op.kind == linear.PUT_IF_ABSENT else None,
        )
