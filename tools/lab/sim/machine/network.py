"""The simulated network between peers: seeded delay, loss, duplication, reordering, cuts and resets.

It offers what `peer.network.rpc.peers.Peers.call` offers: a message to a member and exactly one answer, a reply list
or Unavailable. Every message is packed and unpacked as on the wire, so tuples arrive as lists and what
msgpack cannot carry fails here too. It is harsher than the TCP connections it stands for: messages
overtake each other, come twice, and may reach a process that has restarted since.
"""

import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgpack

from atoll.errors import AtollError, Unavailable
from peer.network.rpc.frames import MAX_MESSAGE_BYTES
from tools.lab.sim.machine.env import SimEnv, Timer
from tools.lab.sim.machine.lines import Lines
from tools.lab.sim.machine.loop import VirtualLoop
from tools.lab.sim.machine.story import Story

LOST = -1.0
"""The delay with which a `rule` drops a message."""

Reply = Callable[[Any], None]
Handler = Callable[[str, list[Any], Reply], None]
Done = Callable[[list[Any] | AtollError], None]


_unpack = partial(msgpack.unpackb, use_list=True, raw=False, strict_map_key=False)
_packer = msgpack.Packer()


def _pack(message: Any) -> bytes:
    """The message as msgpack. Asserts that it fits MAX_MESSAGE_BYTES: a larger one is a bug in the sender."""
    data: bytes = _packer.pack(message)
    assert len(data) <= MAX_MESSAGE_BYTES, f"a message of {len(data)} bytes"
    return data


@dataclass
class Weather:
    """How unreliable the network is. Probabilities are per message and direction, times in seconds."""

    delay_s: float = 0.0005
    loss: float = 0.0
    duplicate: float = 0.0
    straggle: float = 0.0  # a message takes up to `straggle_s` longer, so that others overtake it
    straggle_s: float = 2.0


class _Call:
    """One call in flight, as its caller sees it."""

    __slots__ = ("done", "env", "pair", "timer")

    def __init__(self, pair: tuple[str, str], env: SimEnv, done: Done) -> None:
        """`pair` is (sender, target). `env` is the sender's process, in which `done` gets the result."""
        self.pair = pair
        self.env = env
        self.done = done
        self.timer: Timer | None = None


class SimNetwork:
    """Carries every message. Knows which process runs for each member, and which links are cut."""

    def __init__(self, loop: VirtualLoop, rng: random.Random, story: Story) -> None:
        """The network begins without processes, cuts or loss. `story` counts its faults and digests its messages."""
        self._later = loop.call_later
        self.rng = rng
        self.story = story
        self.weather = Weather()
        self.lines: Lines | None = None  # None: all machines are on one LAN
        # Share of the calls to a dead peer that fail at once; the others wait for their deadline.
        self.noticed = 0.8
        self.nodes: dict[str, tuple[SimEnv, Handler]] = {}
        self.cut: set[tuple[str, str]] = set()  # directed: (from, to)
        self.doubted: set[tuple[str, str]] = set()  # (viewer, other): `viewer` wrongly believes `other` dead
        # (viewer, other): `viewer` cannot reach `other` and believes it dead (`belief`).
        self.given_up: set[tuple[str, str]] = set()
        self.unlinked: set[str] = set()  # members with which the others seem to have no open connection
        self.levels: dict[str, int] = {}  # the format level that each member has announced last
        # Directed schedules: (from, to, kind of request) -> None, or extra delay in seconds, or LOST.
        self.rule: Callable[[str, str, Any], float | None] | None = None
        self.answer_rule: Callable[[str, str, Any], float | None] | None = None  # the same for the answers
        self._calls: dict[_Call, None] = {}

    def link(self, member: str, env: SimEnv) -> SimLink:
        """The connection of the process of `member` in `env` to the others."""
        return SimLink(self, member, env)

    def attach(self, member: str, env: SimEnv, handler: Handler) -> None:
        """`member` runs in `env` from now on and answers with `handler`."""
        self.nodes[member] = (env, handler)

    def call(
        self, sender: str, env: SimEnv, target: str, message: Any, deadline_s: float, done: Done
    ) -> None:
        """Send a request from `sender`, which runs in `env`, to `target`. `done` gets the reply or an AtollError;
        Unavailable if no reply comes within `deadline_s` seconds. It never runs before this returns, and not at all
        once `env` is dead."""
        if env.dead:
            return
        call = _Call((sender, target), env, done)
        call.timer = env.call_later(deadline_s, partial(self._unanswered, call))
        self._calls[call] = None
        if target not in self.nodes and self.rng.random() < self.noticed:
            self._later(self.weather.delay_s, self._end, call, Unavailable("the connection was refused"))
        else:
            self._carry(sender, target, _pack(message), partial(self._arrive, call, message[0]))

    def reset(self, one: str, other: str) -> int:
        """Break the connection between two members. The open calls between them fail at once, though their targets may
        have handled them, or still may. Returns the number of these calls. Later calls are not affected."""
        broken = [call for call in self._calls if call.pair in ((one, other), (other, one))]
        for call in broken:
            self._later(0.0, self._end, call, Unavailable("the connection was reset"))
        return len(broken)

    def died(self, member: str) -> None:
        """A member's process has ended. Its own calls are dropped. Of the open calls to it, the share `noticed` fails
        at once; the others wait for an answer or their deadline."""
        self.nodes.pop(member, None)
        for call in list(self._calls):
            if call.pair[0] == member:
                self._calls.pop(call, None)
            elif call.pair[1] == member and self.rng.random() < self.noticed:
                self._later(0.0, self._end, call, Unavailable("the peer closed the connection"))

    def heal(self) -> None:
        """Reset the weather, and remove all cuts, the `rule` and the false suspicions in `doubted`. `given_up` is left
        to `Belief`."""
        self.weather = Weather()
        self.rule = self.answer_rule = None
        self.cut.clear()
        self.doubted.clear()

    def lose(self, which: Callable[[str, str, Any], bool]) -> None:
        """Replace `rule` by one that drops the requests for which `which(from, to, kind)` is true."""
        self.rule = lambda *what: LOST if which(*what) else None

    def is_cut(self, sender: str, target: str) -> bool:
        return (sender, target) in self.cut

    def connects(self, one: str, other: str, thirds: Iterable[str]) -> bool:
        """Whether two members reach each other in both directions, directly or through one of `thirds`."""

        def linked(a: str, b: str) -> bool:
            return (a, b) not in self.cut and (b, a) not in self.cut

        return linked(one, other) or any(linked(one, third) and linked(third, other) for third in thirds)

    # Transport of one message

    def _carry(self, sender: str, target: str, data: bytes, arrive: Callable[[bytes], None]) -> None:
        """Send `data` with the weather's delay. `arrive` is called once for each copy that gets through: none, one or
        two. A message to the sender itself arrives once, without delay."""
        rng, weather, story = self.rng, self.weather, self.story
        if sender == target:
            self._later(0.0, arrive, data)
            return
        if weather.loss and rng.random() < weather.loss:
            story.fault("loss", sender, "", quiet=True)
            return
        copies = 1
        if weather.duplicate and rng.random() < weather.duplicate:
            story.fault("duplication", sender, "", quiet=True)
            copies = 2
        for _ in range(copies):
            delay_s = weather.delay_s * (0.5 + rng.random())
            if self.lines is not None:
                delay_s += self.lines.delay_s(sender, target, len(data))
            if weather.straggle and rng.random() < weather.straggle:
                story.fault("reordering", sender, "", quiet=True)
                delay_s += weather.straggle_s * rng.random() ** 3
            self._later(delay_s, self._cross, sender, target, data, arrive)

    def _cross(self, sender: str, target: str, data: bytes, arrive: Callable[[bytes], None]) -> None:
        """The message arrives, unless the link is cut now. That also loses messages that were sent before the cut."""
        if self.is_cut(sender, target):
            self.story.fault("message cut off", sender, "", quiet=True)
        else:
            arrive(data)

    def _arrive(self, call: _Call, what: Any, data: bytes) -> None:
        """A request of the kind `what` has reached the target's machine. Deliver it, unless `rule` delays or drops it."""
        delay_s = self.rule(*call.pair, what) if self.rule is not None else None
        if delay_s is None:
            self._deliver(call, data)
        elif delay_s >= 0:
            self._later(delay_s, self._deliver, call, data)

    def _deliver(self, call: _Call, data: bytes) -> None:
        """Deliver the message to the process that runs for the target now. It is lost if there is none."""
        node = self.nodes.get(call.pair[1])
        if node is not None:
            env, handler = node
            self.story.bytes(data)
            env.post(partial(self._handle, call, env, handler, data))

    def _handle(self, call: _Call, env: SimEnv, handler: Handler, data: bytes) -> None:
        """Let the process handle the request, and send its answer back. An AtollError as the answer is not subject to
        loss or cuts."""
        sender, target = call.pair
        answered = False

        def reply(answer: tuple[Any, ...] | AtollError) -> None:
            """Send the answer back; a dead process can send only an AtollError. A second answer fails an assertion."""
            nonlocal answered
            assert not answered, f"a second reply to {_unpack(data)!r}"
            answered = True
            if isinstance(answer, AtollError):
                self._later(self.weather.delay_s, self._end, call, answer)
            elif not env.dead:
                carry = partial(self._carry, target, sender, _pack(answer), partial(self._answered, call))
                delay_s = self.answer_rule and self.answer_rule(sender, target, _unpack(data)[0])
                if delay_s is None:
                    carry()
                elif delay_s >= 0:
                    self._later(delay_s, carry)

        handler(sender, _unpack(data), reply)

    def _answered(self, call: _Call, data: bytes) -> None:
        """Add the answer's bytes to the run's digest, and end the call with the decoded answer, if it is still open."""
        self.story.bytes(data)
        self._end(call, _unpack(data))

    def _unanswered(self, call: _Call) -> None:
        """End the call with Unavailable, because no answer came in time."""
        self._end(call, Unavailable("no answer in time"))

    def _end(self, call: _Call, result: list[Any] | AtollError) -> None:
        """Run `_finish` in the calling process: now, after its pause, or never if it is dead."""
        call.env.post(partial(self._finish, call, result))

    def _finish(self, call: _Call, result: list[Any] | AtollError) -> None:
        """Report the result to the calling process. Only the first result of a call counts."""
        if self._calls.pop(call, call) is None:
            assert call.timer is not None
            call.timer.cancel()
            call.done(result)


class SimLink:
    """The network as one process uses it: the Network of peer/replication."""

    def __init__(self, network: SimNetwork, member: str, env: SimEnv) -> None:
        self._network, self._member, self._env = network, member, env

    def call(self, member_id: str, message: tuple[Any, ...], deadline_s: float, done: Done) -> None:
        """Send a request from this process to a member (`SimNetwork.call`)."""
        self._network.call(self._member, self._env, member_id, message, deadline_s, done)

    def is_linked(self, member_id: str) -> bool:
        return member_id not in self._network.unlinked

    def round_trip_s(self, member_id: str) -> float:
        return 0.0

    def readable_level(self, member_id: str) -> int:
        return self._network.levels.get(member_id, 0)

    def may_be_alive(self, member_id: str) -> bool:
        """False if this peer believes the member dead (`doubted`, `given_up`). The belief may be wrong either way."""
        pair = self._member, member_id
        return pair not in self._network.doubted and pair not in self._network.given_up
