"""The steps of the model test. In a story, a step is a line: its name, and a word for each parameter.

A parameter's choices are those of its `Literal`, or else follow from its name (`choices`). One of the type Bucket or Sender
gets that part of the reference. A step raises NotNow if it lacks something, so every part of a story is a story.
"""

from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Any, NamedTuple, get_args, get_type_hints

from tests.support.model.reference import BUCKETS, FOLDERS, KEYS, USERS, Bucket, Reference, Sender
from tests.support.model.run import Run, need


class Step(NamedTuple):
    act: Callable[..., None]
    weights: dict[str, int]
    """Feature -> how often the step is drawn in a run that has the feature."""
    parameters: dict[str, Any]

    def take(self, run: Run, words: Sequence[str]) -> None:
        named = {Bucket: run.ref.buckets, Sender: run.ref.senders}
        pairs = zip(self.parameters.values(), words, strict=True)
        self.act(run, *(need(named[kind].get(word)) if kind in named else word for kind, word in pairs))


STEPS: dict[str, Step] = {}


def step(**weights: int):
    def declare(act):
        parameters = {
            name: kind for name, kind in get_type_hints(act).items() if name not in ("run", "return")
        }
        STEPS[act.__name__] = Step(act, weights, parameters)
        return act

    return declare


def choices(ref: Reference, parameter: str, kind: Any, chosen: dict[str, str]) -> Sequence[str]:
    """What exists and who is allowed stand there several times, or most steps would be refused."""
    if get_args(kind):
        return get_args(kind)
    bucket = ref.buckets.get(chosen.get("bucket")) or Bucket("one", -1)
    key = chosen.get("key", chosen.get("name", ""))
    folders = [folder for folder in FOLDERS if bucket.objects(folder)]
    shared = [one.name for one in ref.shares if one.bucket == bucket.id]
    match parameter:
        case "bucket":
            return [*ref.buckets] + ["one"] * 4
        case "target":
            return [bucket.name] * 3 + [*ref.buckets]
        case "bucket_name":
            return BUCKETS
        case "key":
            return [*bucket.objects()] * 4 + [*bucket.keys] * 2 + [KEYS[0]]
        case "to_key":
            return [KEYS[0], KEYS[0], *KEYS]
        case "folder":
            return [FOLDERS[0], *FOLDERS]
        case "name":
            return [FOLDERS[0], *shared, *shared, *folders, *bucket.objects()]
        case "user":
            return USERS
        case "tenant":
            return ("red", "blue")
        case "who":
            key = key or chosen.get("to_key", "")
            lasting = [name for name, one in ref.senders.items() if not one.parent]
            allowed = [name for name in lasting if ref.allows(ref.senders[name], "list", bucket, key)]
            return allowed * 12 + lasting
    raise ValueError(f"no choices for {parameter}")


for _module in (
    "objects",
    "buckets",
    "sharing",
    "accounts",
    "machines",
    "moves",
    "backup",
    "dav",
    "loss",
    "halfway",
):
    import_module(f"{__name__}.{_module}")
