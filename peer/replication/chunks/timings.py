"""The timings of the write path, and the order that they must keep. SILENT_S applies to all requests (`selection`)."""

from peer.replication.selection import SILENT_S

# --- a put, until enough peers have the chunk

HASH_S = 60.0
DEGRADED_FALLBACK_S, FALLBACK_S = 0.3, 1.5
"""The delay before a fallback is asked as well: for an owner that reports itself as degraded, and for any other owner."""
BEHIND_S = FALLBACK_S
"""How long a put waits for further fragments that it needs, once the first k are stored."""
CALL_S, SEND_S = 5.0, 60.0
"""The timeout of a message, and the idle timeout of a transfer, which is long because the receiver's disk may be slow."""

# --- a put that has been acknowledged

SILENT_STRAGGLE_S, STRAGGLE_S = 0.05, 1.0
"""How long a transfer may continue: to an owner that has been silent lately (`Shared.stragglers`), and to any other.
With the longer time, transfers to a silent owner would occupy all buffers until gossip declared it dead."""
STALLED_S = STRAGGLE_S / 2
"""A member that is cut off after this long without progress counts as silent for later puts."""

# --- a peer that is merely busy (BUSY-1)

LOOK_S, QUIET_S, MAX_BUSY_S = 0.25, 3.0, 8.0
"""FALLBACK_S, BEHIND_S and STRAGGLE_S grow in steps of LOOK_S up to MAX_BUSY_S, unless the peer is silent for QUIET_S."""
FADE_S = 10.0
"""The time constant with which the duration of earlier puts is forgotten."""

# --- a far member, which may be behind a slow link (BUSY-3)

EARLY_S = 0.5
"""Subtracted from the silence allowed to a far member, because the kernel of a frozen peer still accepts the first bytes."""
MOVING_S = 0.125
"""A get does not hedge while bytes have arrived from a far member within this time."""

# --- the receiver

TAKE_S, COMMIT_S = 5.0, 10.0
"""TAKE_S limits a message's wait for a buffer. COMMIT_S limits a transfer's wait for a newer epoch, and for its commit."""
FLUSH_AFTER_S = 5.0  # written records are flushed after this time even if nobody asks (WRITE-3)

# --- the confirmation of written chunks

GATHER_S = 0.4
"""How long a member's CONFIRM waits for its writes that are still under way, so that one flush covers all."""
BUSY_AFTER_S, MAX_ASKS = 1.0, 30
"""A peer that is still flushing after BUSY_AFTER_S answers BUSY. It is asked up to MAX_ASKS times."""
LATE_S = SILENT_S + 0.2
"""Members are late if none was asked or has answered for so long."""

assert DEGRADED_FALLBACK_S < FALLBACK_S < QUIET_S < SILENT_S - LOOK_S, "a fallback can still save the put"
assert 2 * FALLBACK_S < SILENT_S - LOOK_S, "so can a second one"
assert SILENT_S < CALL_S < SEND_S, "silence ends a put before the deadline of a request does"
assert SILENT_STRAGGLE_S < STALLED_S < STRAGGLE_S, "only the longer wait suffices to show a stall"
assert MOVING_S < EARLY_S < min(STRAGGLE_S, BEHIND_S), "some silence is left to count"
assert max(BEHIND_S, STRAGGLE_S, QUIET_S) < MAX_BUSY_S, "a busy holder gets more time than a silent one"
assert TAKE_S <= CALL_S and 2 * COMMIT_S < SEND_S, "a receiver waits no longer than its sender"
assert GATHER_S < FLUSH_AFTER_S, "CONFIRM does not wait until the peers flush by themselves"
assert BUSY_AFTER_S < SILENT_S, "a slow disk can be told from a silent peer"
assert SILENT_S < LATE_S < MAX_ASKS * BUSY_AFTER_S, "by LATE_S silent members have failed, busy ones not"
