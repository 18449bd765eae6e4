"""The limits of a peer's HTTP ports. Each is a setting (`peer.runtime.settings.PeerConfig` has their bounds)."""

from dataclasses import dataclass


@dataclass(slots=True)
class HttpLimits:
    """Timeouts and size limits.

    `idle_body_s`        a client whose body makes no progress is cut off after this time
    `pressed_body_s`     the same for a body that holds a buffer while other requests wait for one
    `idle_connection_s`  a connection without a request is closed after this time
    `drain_s`            how long a stopping peer waits for its requests to end
    `json_bytes`         maximum size of a JSON body
    `form_fields`        maximum number of fields in a form
    """

    idle_body_s: float = 60.0
    pressed_body_s: float = 5.0
    idle_connection_s: float = 75.0
    drain_s: float = 10.0
    json_bytes: int = 1 << 20
    form_fields: int = 1000
