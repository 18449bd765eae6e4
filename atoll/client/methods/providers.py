"""Providers of OpenID Connect: the operations of both clients. No I/O."""

from collections.abc import Mapping, Sequence
from typing import Any

from atoll.client.methods.operations import Operation
from atoll.client.methods.policies import path_of
from atoll.client.protocol import wire
from atoll.client.protocol.calls import Call, Trace, remove, send
from atoll.client.protocol.wire import Repeat

PROVIDERS = "/v1/providers"


class ProviderOperations:
    """What operators can do with providers. A provider is a dict with the fields that /openapi.json describes."""

    @Operation
    def providers(self, *, check: bool = False) -> Call[Sequence[dict[str, Any]]]:
        """List the OpenID Connect providers, sorted by name. With `check`, the answering peer tries each, and lists its
        `problems`."""
        path, silence_s = (
            PROVIDERS + "?check=true" * check,
            wire.STREAM_SILENCE_S if check else wire.SILENCE_S,
        )
        return send(
            "GET",
            path,
            "providers",
            None,
            lambda answer: answer["providers"],
            Repeat.FREELY,
            silence_s=silence_s,
        )

    @Operation
    def set_provider(self, /, name: str, *, plan: bool = False, **settings: Any) -> Call[dict[str, Any]]:
        """Create an OpenID Connect provider, or replace all its settings. Give the settings as keyword arguments, named
        like the fields of PUT /v1/providers/{provider}. `secret` and `lapse_s` stay as they are if left out. The result has
        the `redirect_urls` to register, and the `changes`. With `plan` nothing is changed."""
        path, repeat = (
            path_of("providers", name) + "?plan=true" * plan,
            Repeat.FREELY if plan else Repeat.ONCE,
        )
        return send("PUT", path, f"set provider {name}", settings, dict, repeat)

    @Operation
    def delete_provider(self, name: str) -> Call[None]:
        """Remove a provider, which ends its temporary keys. The provider's users keep their accounts. Raises NotFound."""

        def lacks(found: Mapping[str, Any] | None) -> bool:
            return found is not None and all(one["name"] != name for one in found["providers"])

        return remove(path_of("providers", name), f"delete provider {name}", Trace(PROVIDERS, lacks))
