"""What a restore asks before it writes, its exit code, and what is left to do afterwards. Pure functions."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from peer.client.methods.restoring import EntryResult
from tools.clikit.exits import DONE, PARTLY

MAX_NAMED = 5


class Action(Enum):
    """What a restore does with one version. `--dry-run` prints the values."""

    RESTORE = "restore"
    REPLACE = "replace"
    THERE = "there"
    STAYS = "stays"
    LOST = "lost"


def action_for(answer: EntryResult, *, has_content: bool) -> Action:
    """`answer` is the cluster's to a dry run. `has_content`: the target holds the version's bytes."""
    if answer.wants_content and not has_content:
        return Action.LOST
    if answer.outcome == "left":
        return Action.STAYS
    if answer.outcome != "missing":
        return Action.THERE
    return Action.REPLACE if answer.replaces else Action.RESTORE


@dataclass(slots=True)
class Preview:
    """What a restore would do, in versions."""

    restored: int = 0
    size: int = 0
    there: int = 0
    impossible: int = 0
    replaced: int = 0
    """Those of `restored` that take the place of a newer object."""
    replaced_names: list[str] = field(default_factory=list)

    def add(self, change: Action, name: str, size: int) -> None:
        if change is Action.THERE:
            self.there += 1
        elif change in (Action.STAYS, Action.LOST):
            self.impossible += 1
        else:
            self.restored += 1
            self.size += size
        if change is Action.REPLACE:
            self.replaced += 1
            self.replaced_names = [*self.replaced_names, name][:MAX_NAMED]


def needs_preview(*, dry_run: bool, agrees: bool, is_repeated: bool) -> bool:
    """A preview reads all records once more, so --yes skips it. But people may have worked since an earlier run."""
    return dry_run or not agrees or is_repeated


class Risks(NamedTuple):
    """What a restore would destroy or expose."""

    deleted: int
    replaced: int
    has_new_readers: bool
    revives_access: bool


class Question(Enum):
    DELETE = auto()
    REPLACE = auto()
    NEW_READERS = auto()
    OLD_ACCESS = auto()


def questions(risks: Risks, *, in_terminal: bool) -> list[Question]:
    """All risks are told before the first question, because --yes answers all of them. Recovery from ransomware means
    going back to the accounts and policies of a time, so a script is only warned of these."""
    needed = {
        Question.DELETE: risks.deleted > 0,
        Question.REPLACE: risks.replaced > 0,
        Question.NEW_READERS: risks.has_new_readers,
        Question.OLD_ACCESS: risks.revives_access and in_terminal,
    }
    return [question for question, is_needed in needed.items() if is_needed]


def may_replace(preview: Preview | None) -> bool:
    """Without a preview, --yes has allowed it. Otherwise the user has been asked only if the preview found any."""
    return preview is None or preview.replaced > 0


class Result(NamedTuple):
    """What a run has not achieved."""

    failed: int
    damaged: int
    """The failures that are due to lost or changed files at the target."""
    unfit: int
    """The failures of versions that the cluster does not take as things are."""
    doubts: int
    is_refused: bool = False
    """Whether it has restored nothing, because the cluster may allow access that was revoked (TAKEOVER-2)."""

    @property
    def is_finished(self) -> bool:
        """Whether all is restored that can be."""
        return not self.is_refused and self.failed <= self.damaged + self.unfit


def exit_code(result: Result, failure_code: int, *, is_partial: bool) -> int:
    """`failure_code`: what the failures alone give. `is_partial`: something is in place even if every version has failed."""
    if result.failed:
        return PARTLY if is_partial or result.damaged else failure_code
    return PARTLY if result.doubts else DONE


class Ending(Enum):
    """What the user is told last."""

    NOTHING = auto()
    UNFINISHED = auto()
    SOME_DO_NOT_FIT = auto()
    TARGET_IS_DAMAGED = auto()
    FINISHED = auto()
    """Only after this may the cluster take the backup over."""


def ending_of(result: Result, *, everything: bool) -> Ending:
    if result.is_refused:
        return Ending.NOTHING
    if not result.is_finished:
        return Ending.UNFINISHED
    if result.unfit:
        return Ending.SOME_DO_NOT_FIT
    if not everything:
        return Ending.NOTHING
    return Ending.TARGET_IS_DAMAGED if result.damaged else Ending.FINISHED
