"""Advice as a value: what to do, to what, with which command. Its sentences are derived from it. Pure.

ADVICE-1  Steps are done in order. One with `otherwise` begins an alternative to all before it, for those who cannot do them.
ADVICE-2  A step that can lose data is only the last alternative, and only where no other step would do.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable
from shlex import quote
from typing import Final, NamedTuple, Unpack

from atoll.base.display import size_text
from peer.base.remedies import PUBLIC_KEY, SERVICE_CONFIG
from peer.base.reports.steps import Action, Details, Step


class Advice(NamedTuple):
    """Steps, which programs can follow, too; or else a fixed `text`."""

    steps: tuple[Step, ...] = ()
    text: str = ""
    program: str = "atoll serve"
    """What the step `give_key` says to restart."""

    @property
    def remedy(self) -> str:
        """The advice in words."""
        return self.text or " ".join(_sentence(one, self.program) for one in self.steps)


_SENTENCES: Final[dict[Action, str]] = {
    "wait": "wait until {purpose}",
    "run": "{purpose}: `{command}`",
    "start": "start {machine} again, with its disks mounted",
    "start_empty": "start {machine} with empty disks",
    "restart": "restart `atoll serve` on {machine}",
    "connect": "check the network cable, address and firewall of {machine}",
    "check_line": "check the internet connection and the VPN of {machine}, then its cable, address and firewall",
    "check_mtu": "compare the MTU of {machine} (`ip link`) with what its switch port or VPN carries",
    "mount": "mount {disk}",
    "remount": "unmount {disk}, check it (`dmesg`, `fsck`), and mount it again",
    "revive": "stop `atoll serve` on {machine}, unmount {path}, check it (`dmesg`, `fsck`),"
    " mount it again, and start `atoll serve`",
    "clone": (
        "stop `atoll serve` on {machine}, copy all of {path} to a new disk{least} (`cp -a`),"
        " mount that in its place, and start `atoll serve`"
    ),
    "replace": "replace {disk}: unmount it, and mount an empty disk{least} in its place",
    "drop": "restart `atoll serve` on {machine} without {path}",
    "free": "free space on {disk}",
    "raise_capacity": "restart `atoll serve` on {machine} with a larger --capacity",
    "delete": "delete files in Atoll for good, with their old versions"
    " (`atoll rm -r --versions BUCKET/FOLDER`); the space returns after some minutes",
    "add_disks": "add {disks}{least} to `atoll serve` on {machine}",
    "add_machine": "add a machine, copy cluster.key from any disk to it as FILE, and run there: `{command}`",
    "add_backup": "add a backup on another disk, by running on the machine of that disk:"
    f" `atoll backup add NEW --to FOLDER --encrypt-to PUBLIC-KEY`. {PUBLIC_KEY}"
    " When `atoll backup status NEW --wait` has succeeded, run `atoll backup remove {backup}`, and keep the old files",
    "give_key": "put your existing master key back on {machine} (--encryption-key-file), not a new one."
    " Then restart `{program}` there",
    "renew": "renew the TLS certificate of {machine}",
    "recover": "stop `atoll serve` on {machine}, run `{command}`, and start it again; the latest changes may be lost",
    "restore": "start a new cluster on new disks, and restore your backup into it: `atoll backup restore`."
    " Keep the old disks as they are",
}

_STOP, _START, _RESTART = (f"`sudo systemctl {verb} atoll`" for verb in ("stop", "start", "restart"))
_FOR_A_SERVICE: Final[dict[Action, str]] = {
    "restart": f"run {_RESTART} on {{machine}}",
    "revive": f"run {_STOP} on {{machine}}, unmount {{path}}, check it (`dmesg`, `fsck`), mount it again, and run {_START}",
    "clone": f"run {_STOP} on {{machine}}, copy all of {{path}} to a new disk{{least}} (`cp -a`),"
    f" mount that in its place, and run {_START}",
    "replace": _SENTENCES["replace"] + "{give}",
    "drop": f"take {{path}} out of `data` in {SERVICE_CONFIG} on {{machine}}, and run {_RESTART}",
    "raise_capacity": f"raise `capacity` in {SERVICE_CONFIG} on {{machine}}, and run {_RESTART}",
    "add_disks": "add {disks}{least} to {machine}: mount each, and run `sudo atoll setup DIR...` there",
    "give_key": "put your existing master key back on {machine}, not a new one"
    f" (`encryption-key-file` in {SERVICE_CONFIG} names its file). Then run {_RESTART} there",
    # Run as root, the command would leave files that the service cannot read.
    "recover": f"run {_STOP} on {{machine}}, then `sudo -u atoll {{command}}`, then {_START};"
    " the latest changes may be lost",
}
_FREE_FOR_A_BACKUP: Final = (
    "enlarge {disk}, or move unrelated files off it; delete nothing in the backup's folder"
)
_REACHABLE: Final = (
    "first make {machine} reachable: restart Atoll there with the options that follow, and without --host."
    " Its clients then need https. Then "
)
"""Precedes an `add_machine` that names a `machine`: the only one, which listens on loopback."""
INVITATION: Final = "atoll setup --invite | sudo atoll setup DIR... --from -"
"""The end of the command of an `add_machine` that brings all keys and options along."""
_INVITED: Final = "add a machine, install Atoll on it, and run there: `{command}`"
GIVE_SAME_OPTIONS: Final = (
    "Also give it the options and files that you use for the master key, alerts and certificates"
)


def step(do: Action, **details: Unpack[Details]) -> Step:
    return {"do": do, **details}


def advice(*steps: Step) -> Advice:
    return Advice(steps)


def for_services(steps: Iterable[Step], machines: Collection[str]) -> list[Step]:
    """The steps, with `service` set in those that are done differently because these machines run the service."""
    return [
        one | {"service": True} if one["do"] in _FOR_A_SERVICE and one.get("machine") in machines else one
        for one in steps
    ]


def with_alternative(first: list[Step], case: str, second: list[Step]) -> list[Step]:
    """`first`, with `second` as its alternative in that case. Each may be empty."""
    return [*first, second[0] | {"otherwise": case}, *second[1:]] if first and second else first or second


def _sentence(step: Step, program: str) -> str:
    text = _template(step).format_map(_placeholders(step, program))
    return f"If {step['otherwise']}, {text}." if "otherwise" in step else f"{text[0].upper()}{text[1:]}."


def _template(step: Step) -> str:
    action = step["do"]
    if action == "free" and "backup" in step:
        return _FREE_FOR_A_BACKUP
    if action == "add_machine":
        first = _REACHABLE if "machine" in step else ""
        if step.get("command", "").endswith(INVITATION):
            return first + _with_purpose(_INVITED, step)
        return f"{first}{_with_purpose(_SENTENCES[action], step)}. {GIVE_SAME_OPTIONS}"
    if action == "add_backup" and "command" in step:
        return _SENTENCES["run"]
    if step.get("service") and action in _FOR_A_SERVICE:
        return _with_purpose(_FOR_A_SERVICE[action], step)
    return _with_purpose(_SENTENCES[action], step)


def _with_purpose(template: str, step: Step) -> str:
    return template + " ({purpose})" if "purpose" in step and "{purpose}" not in template else template


def _placeholders(step: Step, program: str) -> defaultdict[str, object]:
    """The step's details, and the phrases made of them. A detail that the step lacks is empty."""
    words = defaultdict[str, object](str, step, program=program)
    disk = f"the disk of the backup {step['backup']}" if "backup" in step else step.get("path")
    words["disk"] = " on ".join(filter(None, (disk, step.get("machine"))))
    words["disks"] = "a disk" if step.get("count", 1) == 1 else f"{step['count']} disks"
    words["least"] = f" of at least {size_text(step['bytes'])}" if "bytes" in step else ""
    words["give"] = f"; then run `sudo install -d -o atoll {quote(step['path'])}`" if "path" in step else ""
    return words
