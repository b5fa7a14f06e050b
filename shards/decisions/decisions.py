"""Define, read and write ``decisions.jsonl``, the decisions of a dataset's reviewers: one JSON object per line, oldest first.

A decision names places instead of samples, so it still holds when the footage is split into other samples. Reviews only
append to the file: a decision is taken back by another one that undoes it. Writers hold the lease of
:func:`lease_for_decisions`.

The file also holds the lines of *spot checks* (see ``spot_checks.py``). The inventory has the number of saved
decisions, by which lost lines are noticed.
"""

import codecs
import hashlib
import json
import os
import secrets
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache, lru_cache
from logging import getLogger
from pathlib import Path
from typing import Annotated, Literal, Self

from pydantic import BaseModel, ConfigDict, Field, ValidationError, model_validator

from faceloom.errors import UserError
from faceloom.runtime.jobs.lease import Lease
from faceloom.shards.format.inventory import LostFile, add_to_inventory, read_dataset_file, read_inventory
from faceloom.shards.format.leases import lease_for_writing
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import write_atomic

DECISIONS_NAME = "decisions.jsonl"
MAX_TEXT_CHARACTERS = 10_000
"""The maximum length of a caption, a name or a note."""

TAKEDOWN_DOUBT_RULE = "takedown"
"""The ``rule`` of a drop that a takedown has made, because the samples may show the removed person."""

ReviewAction = Literal["drop", "keep", "caption", "cut", "name", "merge", "split", "undo", "check"]
SpotCheckMark = Literal["fit", "unfit", "skip"]
Scope = Literal["clip", "shot", "person", "stretch", "still"]
"""What a decision applies to. ``clip`` is the stored name for a sample."""
_SCOPES_BY_ACTION: dict[ReviewAction, tuple[Scope | None, ...]] = {
    "drop": ("clip", "shot", "person", "stretch", "still"),
    "keep": ("clip", "shot", "person", "stretch", "still"),
    "caption": ("clip", "still"),
    "cut": ("clip", "stretch"),
    "name": ("person",),
    "merge": ("person",),
    "split": ("person",),
    "undo": (None,),
    "check": (None, "clip", "stretch"),
}
"""The values of :attr:`ReviewDecision.of` that each action allows."""


class FaceSpan(BaseModel):
    """A place in the footage: the time span ``[t0_s, t1_s)`` of one face in a source, as in the ledger's stretches.

    Attributes:
        dataset: The name of the source dataset, as in the ledger's column ``dataset``.
        source: The ``source_key`` of the video or photo.
        face: The face box as x0, y0, x1, y1 in fractions of the frame, or None for everybody in the frame.
        sample: The id of the sample that the reviewer saw. A place without a time is found by this id. That applies to
            a sample without a stretch, as in a repacked dataset.
        file: The checksum of the video that the reviewer saw, if that has been overwritten since. The place is then
            found only by ``sample``, even if it has a time.
        origin_s: The time span that the sample had before any trim moved it. A decision that has it follows the sample
            through trims, and does not reach other samples that are moved there.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False)

    dataset: str
    source: str
    t0_s: float | None = None
    t1_s: float | None = None
    face: tuple[float, float, float, float] | None = None
    sample: str | None = None
    file: str | None = None
    origin_s: tuple[float, float] | None = None

    @model_validator(mode="after")
    def _validate_location(self) -> Self:
        """Raise ``ValueError`` unless the place has a valid time span, or else a sample id and no time."""
        if (self.t0_s is None) != (self.t1_s is None) or (self.t0_s is None and self.sample is None):
            raise ValueError("each entry of places needs t0_s and t1_s, or a sample")
        if self.t0_s is not None and self.t1_s is not None and self.t1_s < self.t0_s:
            raise ValueError("t1_s is before t0_s")
        if self.origin_s and self.origin_s[1] < self.origin_s[0]:
            raise ValueError("origin_s ends before it starts")
        return self

    @property
    def span_s(self) -> tuple[float, float]:
        """The start and the end in seconds. Both are 0 for a place without a time."""
        return self.t0_s or 0.0, self.t1_s or 0.0


class SpotCheckDraw(BaseModel):
    """The first line of a spot check, which says what was drawn at random, and from what.

    Attributes:
        asked: The number of samples that the user asked for.
        clips: The number of kept samples that were drawn.
        of_clips: The number of samples from which they were drawn.
        moments: The number of moments of rejected footage that were drawn.
        of_seconds: The duration of the rejected footage from which they were drawn.
        dataset: The dataset's checksum at the time of the draw.
        left_out: A hash of the samples that training left out at that time.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False)

    asked: int
    clips: int
    of_clips: int
    moments: int
    of_seconds: float
    dataset: str
    left_out: str


class SpotCheckQuestion(BaseModel):
    """One item of a spot check, which the reviewer is asked to judge.

    Attributes:
        draw: The id of the line with the :class:`SpotCheckDraw`.
        part: The block of the ledger that has the item's row.
        shown_s: The time span that is to be judged.
    """

    model_config = SpotCheckDraw.model_config

    draw: str
    part: int
    shown_s: tuple[float, float] | None = None


class SpotCheckAnswer(BaseModel):
    """A reviewer's mark for one item of a spot check. ``question`` is the id of the line with the
    :class:`SpotCheckQuestion`.
    """

    model_config = SpotCheckDraw.model_config

    question: str
    mark: SpotCheckMark


class ReviewDecision(BaseModel):
    """One decision of a reviewer, which is one line of ``decisions.jsonl``.

    ``action`` says what is done, and ``of`` what it applies to:

    ======= ======================== ====================================================================================
    action  of                       meaning
    ======= ======================== ====================================================================================
    drop    clip, shot, person       No export and no new training run gets these samples.
    keep    shot, person             Takes back the drop of that shot or person.
    keep    clip                     The sample was seen and is fine, whatever had dropped it.
    either  stretch                  The stretch was rightly (drop) or wrongly (keep) rejected. This changes no sample.
    caption clip                     ``text`` is its caption. Without one, it has the dataset's caption again.
    cut     clip, stretch            ``places`` becomes a sample, despite any filter. It replaces the one at ``others``.
    name    person                   ``text`` is the name. Without one, the name is taken back.
    merge   person                   The people at ``places`` and at ``others`` are the same person.
    split   person                   The face tracks at ``places`` do not show the person at ``others``.
    undo                             The decision whose id is in ``undoes`` counts as not made.
    check   none, clip, stretch      ``check`` is a step of a spot check. This changes no sample.
    ======= ======================== ====================================================================================

    A person is identified by the places of a few of their face tracks. A still is dropped, kept and captioned like a
    sample. Its place has the still's id as ``sample``, and no time.

    Attributes:
        time: When the decision was made, in UTC. It is empty if a hand-written line gives none.
        rule: The filter that rejected a stretch, or that should have rejected a sample.
        crop: The crop of a trim, as x0, y0, x1 and y1 in fractions of the frame. If None, the build chooses it.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    time: str = Field(default_factory=lambda: datetime.now(UTC).isoformat(timespec="seconds"))
    action: ReviewAction
    of: Scope | None = None
    text: Annotated[str, Field(max_length=MAX_TEXT_CHARACTERS)] | None = None
    rule: str | None = None
    places: tuple[FaceSpan, ...] = ()
    others: tuple[FaceSpan, ...] = ()
    crop: tuple[float, float, float, float] | None = None
    undoes: str | None = None
    check: SpotCheckDraw | SpotCheckQuestion | SpotCheckAnswer | None = None
    id: str = Field(default_factory=lambda: secrets.token_hex(8))

    @model_validator(mode="after")
    def _validate_fields(self) -> Self:
        """Raise ``ValueError`` if the scope does not suit the action, a required field is missing, or a trim or crop is
        invalid.
        """
        if self.of not in _SCOPES_BY_ACTION[self.action]:
            raise ValueError(f"{self.action} cannot apply to {self.of or 'nothing'}; correct the key 'of'")

        # An action that is not listed here needs only `places`. The draw of a spot check has no place.
        required_fields = {"undo": ("undoes",), "merge": ("places", "others"), "split": ("places", "others")}
        required_fields["check"] = () if isinstance(self.check, SpotCheckDraw) else ("check", "of", "places")
        if missing_fields := [
            name for name in required_fields.get(self.action, ("places",)) if not getattr(self, name)
        ]:
            raise ValueError(f"{self.action} needs {' and '.join(missing_fields)}")
        if self.action == "cut" and any(place.t0_s == place.t1_s for place in self.places):
            raise ValueError("a cut needs t0_s and a later t1_s")
        if self.crop and not (0 <= self.crop[0] < self.crop[2] <= 1 and 0 <= self.crop[1] < self.crop[3] <= 1):
            raise ValueError("a crop must be x0, y0, x1 and y1, as fractions of the frame from 0 to 1")
        return self

    def without_overwritten(self) -> "ReviewDecision":
        """Return a copy without the places in videos that have been overwritten. It may be left with no place at all."""
        places, others = (tuple(place for place in spans if place.file is None) for spans in (self.places, self.others))
        return self.model_copy(update={"places": places, "others": others})

    def to_json_line(self) -> bytes:
        """Serialise the decision as one line of the file, omitting the fields that are None or empty lists."""
        fields = self.model_dump(mode="json", exclude_none=True)
        return (
            json.dumps({key: value for key, value in fields.items() if value != []}, ensure_ascii=False).encode()
            + b"\n"
        )


def lease_for_decisions(root: Path, command: str) -> Lease:
    """Return the lease under which ``command`` may change ``decisions.jsonl``. A takedown holds this lease too."""
    return lease_for_writing(root, command, "decisions")


def read_decisions(root: Path) -> list[ReviewDecision]:
    """Read all decisions about the dataset ``root``, oldest first, including those that were undone.

    A last line that a killed process left incomplete is ignored. If whole lines are missing, a warning is logged.

    Raises:
        UserError: If the file is lost or unreadable, a line is invalid, or the file breaks off within the decisions
            that were saved.
    """
    path = root / DECISIONS_NAME
    try:
        num_saved = read_inventory(root).decisions  # Read this first, as a review may be adding a decision.
        data = read_dataset_file(root, DECISIONS_NAME) or b""
    except OSError as error:
        raise UserError(f"{path} cannot be read ({error.strerror or error}); fix the permissions") from None
    try:
        decisions = list(_parse_decisions(data))
    except ValueError as error:
        raise UserError(f"{path}, {error}") from None

    # A user may have deleted whole lines on purpose. A file that also breaks off within a line is damaged.
    if len(decisions) < num_saved:
        fault = f"has only {len(decisions):,} of the {num_saved:,} decisions that were saved"
        if is_truncated(data):
            raise UserError(*LostFile.of(root, DECISIONS_NAME, fault=f"is truncated: it {fault}").args)
        _warn_once(f"{path} {fault}; unless you deleted the others, restore it from a backup")
    return decisions


@cache
def _warn_once(message: str) -> None:
    """Log a warning, once per process for each message."""
    getLogger(__name__).warning(message)


@lru_cache(maxsize=1)
def _parse_decisions(data: bytes) -> tuple[ReviewDecision, ...]:
    """Parse the bytes of the file into decisions with unique ids. Raise ``ValueError`` for an invalid line.

    Identical lines with an id count once. The result is cached, because some callers ask once for each block of a
    dataset.
    """
    decisions_by_id: dict[str, ReviewDecision] = {}
    for decision in filter(None, _iter_parsed_lines(data)):
        explicit_fields = decision.model_fields_set
        if "time" not in explicit_fields:
            decision = decision.model_copy(update={"time": ""})
        if "id" not in explicit_fields or decisions_by_id.get(decision.id, decision) != decision:
            # The line was written by hand, or copied and changed. Derive an id from its content, because the id must
            # not depend on the line's number.
            derived_id = _hash_to_id(decision.model_copy(update={"id": ""}).to_json_line())
            while derived_id in decisions_by_id:
                derived_id = _hash_to_id(derived_id.encode())
            decision = decision.model_copy(update={"id": derived_id})
        decisions_by_id.setdefault(decision.id, decision)
    return tuple(decisions_by_id.values())


def is_truncated(data: bytes) -> bool:
    """Return whether the bytes of a decisions file end in the middle of a decision. Its other lines must be valid."""
    return None in _iter_parsed_lines(data)


def _hash_to_id(data: bytes) -> str:
    """Return a hash of ``data`` in the form of a decision's id, which is 16 hexadecimal digits."""
    return hashlib.blake2b(data, digest_size=8).hexdigest()


def _iter_parsed_lines(data: bytes) -> Iterator[ReviewDecision | None]:
    """Yield the decision in each non-empty line of the file, and None for a last line that is truncated.

    Raises:
        ValueError: If a line is invalid. The message names the line, its fault and the fix.
    """
    # An editor on Windows may have saved the file as UTF-16, and a power failure may leave zeros at its end.
    if data.strip(b"\0") and not (encoding := json.detect_encoding(data)).startswith("utf-8"):
        data = data.decode(encoding, "replace").encode()
    lines = data.rstrip(b"\0").splitlines(keepends=True)
    for number, raw_line in enumerate(lines, 1):
        if not (line := raw_line.removeprefix(codecs.BOM_UTF8).strip()):
            continue
        try:
            yield ReviewDecision.model_validate_json(line)
        except ValidationError as error:
            first_error = error.errors()[0]

            # A line was truncated by a kill only if it lacks its line break and begins as Faceloom's own lines do.
            is_incomplete = first_error["type"] == "json_invalid" and "EOF while parsing" in first_error["msg"]
            if is_incomplete and not raw_line.endswith((b"\n", b"\r")) and line.startswith(b'{"time": '[: len(line)]):
                yield None
                return
            if line.decode(errors="replace").encode() != line:
                raise ValueError(f"line {number}: the text is not in UTF-8; save the file as UTF-8") from None
            field_path = "".join(f"{key}: " for key in first_error["loc"])
            fault = "the line ends in the middle of a decision" if is_incomplete else field_path + first_error["msg"]
            raise ValueError(f"line {number}: {fault}; correct or delete that line") from None


def list_active_decisions(decisions: Sequence[ReviewDecision], *, of_checks: bool = False) -> list[ReviewDecision]:
    """Return the decisions that are in force, oldest first: all but the undone ones and the undos themselves.

    Undoing an undo brings its decision back. The lines of spot checks decide nothing, so they are omitted by default.

    Args:
        of_checks: Return only the active lines of spot checks instead.
    """
    undone_ids = set[str | None]()
    active_decisions = []

    # Go from the newest to the oldest, so that an undo which was itself undone is skipped before it takes effect.
    for decision in reversed(decisions):
        if decision.id in undone_ids:
            continue
        if decision.action == "undo":
            undone_ids.add(decision.undoes)
        elif (decision.action == "check") == of_checks:
            active_decisions.append(decision)
    return active_decisions[::-1]


def find_batch(decisions: Iterable[ReviewDecision], decision_id: str) -> list[ReviewDecision]:
    """Return the decisions that were made together with this one. Their ids are ``ID``, ``ID+1`` and so on."""
    batch_id = decision_id.partition("+")[0]
    return [decision for decision in decisions if decision.id.partition("+")[0] == batch_id]


def append_decisions(root: Path, decisions: Iterable[ReviewDecision]) -> None:
    """Append ``decisions`` to the file of the dataset ``root``. They are safely stored when this returns.

    A remote file, or one that does not end with a whole line of UTF-8, is rewritten instead.

    Raises:
        OSError: If the file cannot be written.
    """
    path = root / DECISIONS_NAME
    if is_remote(root) or not _ends_with_whole_line(path):
        write_decisions(root, [*read_decisions(root), *decisions])
        return
    size_before = path.stat().st_size
    try:
        with path.open("ab") as file:
            file.write(b"".join(decision.to_json_line() for decision in decisions))
            file.flush()
            os.fsync(file.fileno())
    except OSError:
        # A full disk may have taken a part of the line, or all but its line break, in which case it would count.
        with suppress(OSError):
            os.truncate(path, size_before)
        raise

    # Count the distinct lines, because a reader counts identical ones once.
    with suppress(UserError):  # The decisions are saved, so the reviewer must not see an error.
        lines = set(map(bytes.strip, path.read_bytes().splitlines())) - {b""}
        add_to_inventory(root, [DECISIONS_NAME], decisions=len(lines))


def write_decisions(root: Path, decisions: Iterable[ReviewDecision]) -> None:
    """Replace ``decisions.jsonl`` atomically, and record the file and its number of decisions in the dataset's inventory."""
    lines = [decision.to_json_line() for decision in decisions]
    write_atomic(root / DECISIONS_NAME, b"".join(lines))
    try:
        add_to_inventory(root, [DECISIONS_NAME], decisions=len(lines))
    except UserError:
        # The decisions are saved, so the reviewer must not see an error. A count that is too low does no harm, but one
        # that is too high would look like lost decisions.
        if len(lines) < read_inventory(root).decisions:
            raise


def _ends_with_whole_line(path: Path) -> bool:
    """Return whether the file exists, is in UTF-8 and ends with a line break, so that lines can be appended to it."""
    try:
        with path.open("rb") as file:
            encoding = json.detect_encoding(file.read(4))
            file.seek(max(0, file.seek(0, os.SEEK_END) - 1))
            return encoding.startswith("utf-8") and file.read() == b"\n"
    except FileNotFoundError:
        return False
