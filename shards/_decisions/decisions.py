"""``decisions.jsonl``: what reviewers have decided about a dataset, one JSON object per line, oldest first.

A decision names places in the footage, not samples. So it still holds when the footage is cut again. The file only grows:
to take a decision back, another one undoes it. Writers hold the lease of :func:`lease_for_decisions`.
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
from faceloom.runtime.lease import Lease
from faceloom.shards._format.inventory import LostFile, add_to_inventory, read_dataset_file, read_inventory
from faceloom.shards._format.leases import lease_for_writing
from faceloom.storage._whole_files import write_atomic
from faceloom.storage.location import is_remote

DECISIONS_NAME = "decisions.jsonl"
MAX_TEXT_CHARACTERS = 10_000
"""Of a caption, a name or a note."""

TAKEDOWN_DOUBT_RULE = "takedown"
"""The ``rule`` of a drop that a takedown has made, because the track may show its person."""

ReviewAction = Literal["drop", "keep", "caption", "cut", "name", "merge", "split", "undo", "check"]
SpotCheckMark = Literal["fit", "unfit", "skip"]
Scope = Literal["clip", "shot", "person", "stretch", "still"]
_SCOPES: dict[ReviewAction, tuple[Scope | None, ...]] = {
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


class FaceSpan(BaseModel):
    """The time ``[t0_s, t1_s)`` of one ``face`` in a source, as in the ledger's stretches. Without a face, of everybody.

    A sample that has no stretch, as in a repacked dataset, has no time here. It is found by its id, ``sample``.
    So is a place with a ``file``: the checksum of the video that the reviewer saw, which has been overwritten since.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False)

    dataset: str
    source: str
    t0_s: float | None = None
    t1_s: float | None = None
    face: tuple[float, float, float, float] | None = None
    sample: str | None = None
    file: str | None = None

    @model_validator(mode="after")
    def _can_be_found(self) -> Self:
        if (self.t0_s is None) != (self.t1_s is None) or (self.t0_s is None and self.sample is None):
            raise ValueError("a place needs t0_s and t1_s, or a sample")
        if self.t0_s is not None and self.t1_s is not None and self.t1_s < self.t0_s:
            raise ValueError("t1_s lies before t0_s")
        return self

    @property
    def span_s(self) -> tuple[float, float]:
        """Its start and end; zeros without a time."""
        return self.t0_s or 0.0, self.t1_s or 0.0


class SpotCheckDraw(BaseModel):
    """Begins a spot check of ``clips`` out ``of_clips``, and of ``moments`` out ``of_seconds`` of rejected footage.

    ``asked`` is the user's number. ``dataset`` and ``left_out`` are checksums of what they were drawn from.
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
    """An item of the line ``draw``, whose row is in this ``part`` of the ledger. The time ``shown_s`` is to be judged."""

    model_config = SpotCheckDraw.model_config

    draw: str
    part: int
    shown_s: tuple[float, float] | None = None


class SpotCheckAnswer(BaseModel):
    """A ``mark`` for the line ``question``."""

    model_config = SpotCheckDraw.model_config

    question: str
    mark: SpotCheckMark


class ReviewDecision(BaseModel):
    """One line of the file.

    ======= ======================== ====================================================================================
    action  of                       meaning
    ======= ======================== ====================================================================================
    drop    clip, shot, person       No export and no new training run gets these samples.
    keep    shot, person             Takes back the drop of that shot or person.
    keep    clip                     The clip was seen and is fine, whatever had dropped it.
    both    stretch                  A stretch was rightly (drop) or wrongly (keep) rejected. This changes no sample.
    caption clip                     ``text`` is its caption. Without one, it has the dataset's caption again.
    cut     clip, stretch            ``places`` is a clip, whatever the rules say. It replaces the clip at ``others``.
    name    person                   ``text`` is the name. Without one, the name is taken back.
    merge   person                   The people at ``places`` and at ``others`` are one.
    split   person                   The lanes ``places`` are somebody else than the person at ``others``.
    undo                             The decision ``undoes`` counts as not made.
    check   none, clip, stretch      ``check`` is a step of a spot check. This changes no sample.
    ======= ======================== ====================================================================================

    A person is given by a few of their lanes. ``rule`` is the one that rejected a stretch, or should have rejected a clip.
    The ``crop`` of a cut is x0, y0, x1 and y1 as shares of the frame. Without one, the build chooses it.
    A still is dropped, kept and captioned like a clip. Its place has its id as ``sample``, and no time.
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
    def _is_whole(self) -> Self:
        if self.of not in _SCOPES[self.action]:
            raise ValueError(f"{self.action} cannot be of {self.of or 'nothing'}")
        needed = {"undo": ("undoes",), "merge": ("places", "others"), "split": ("places", "others")}
        needed["check"] = () if isinstance(self.check, SpotCheckDraw) else ("check", "of", "places")
        if missing := [name for name in needed.get(self.action, ("places",)) if not getattr(self, name)]:
            raise ValueError(f"{self.action} needs {' and '.join(missing)}")
        if self.action == "cut" and any(place.t0_s == place.t1_s for place in self.places):
            raise ValueError("a cut needs t0_s and a later t1_s")
        if self.crop and not (0 <= self.crop[0] < self.crop[2] <= 1 and 0 <= self.crop[1] < self.crop[3] <= 1):
            raise ValueError("a crop is x0, y0, x1 and y1, as shares of the frame from 0 to 1")
        return self

    def without_overwritten(self) -> "ReviewDecision":
        """The decision with only the places that the sources still show. There may be none."""
        places, others = (tuple(each for each in side if each.file is None) for side in (self.places, self.others))
        return self.model_copy(update={"places": places, "others": others})

    def to_json_line(self) -> bytes:
        """As it stands in the file."""
        written = self.model_dump(mode="json", exclude_none=True)
        return (
            json.dumps({key: value for key, value in written.items() if value != []}, ensure_ascii=False).encode()
            + b"\n"
        )


def lease_for_decisions(root: Path, command: str) -> Lease:
    """The lease under which ``command`` changes the file. A takedown holds it, too."""
    return lease_for_writing(root, command, "decisions")


def read_decisions(root: Path) -> list[ReviewDecision]:
    """All decisions about the dataset ``root``, also those that were undone. A line that a kill has cut off is none.

    Raises :class:`UserError` if the file is lost or cut short, or a line cannot be read.
    """
    path = root / DECISIONS_NAME
    try:
        saved = read_inventory(root).decisions  # first, because a review may be adding one
        data = read_dataset_file(root, DECISIONS_NAME) or b""
    except OSError as error:
        raise UserError(f"{path} cannot be read ({error.strerror or error}); fix the permissions") from None
    try:
        found = list(_parsed(data))
    except ValueError as error:
        raise UserError(f"{path}, {error}") from None
    if len(found) < saved:
        fault = f"has {len(found):,} of the {saved:,} decisions that were saved"
        if is_truncated(data):
            raise UserError(*LostFile.of(root, DECISIONS_NAME, fault=f"is cut short: it {fault}").args)
        _warn_once(f"{path} {fault}; unless you deleted the others, restore it from a backup")
    return found


@cache
def _warn_once(message: str) -> None:
    getLogger("faceloom.shards.decisions").warning(message)


@lru_cache(maxsize=1)
def _parsed(data: bytes) -> tuple[ReviewDecision, ...]:
    """Some callers ask once for each part of a dataset. Raises ``ValueError`` like :func:`_lines`."""
    found: dict[str, ReviewDecision] = {}
    for decision in filter(None, _lines(data)):
        given = decision.model_fields_set
        if "time" not in given:
            decision = decision.model_copy(update={"time": ""})
        if "id" not in given or found.get(decision.id, decision) != decision:
            # It was written by hand, or copied and changed. Its id must not depend on the number of its line.
            made_up = _digest(decision.model_copy(update={"id": ""}).to_json_line())
            while made_up in found:
                made_up = _digest(made_up.encode())
            decision = decision.model_copy(update={"id": made_up})
        found.setdefault(decision.id, decision)
    return tuple(found.values())


def is_truncated(data: bytes) -> bool:
    """Whether the readable file ``data`` ends within a decision."""
    return None in _lines(data)


def _digest(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=8).hexdigest()


def _lines(data: bytes) -> Iterator[ReviewDecision | None]:
    """None stands for a last line that is cut off. Raises ``ValueError`` that names a line, its fault and the fix."""
    # Windows' editors may have saved it as UTF-16. A power cut may leave zeros at the end.
    if data.strip(b"\0") and not (encoding := json.detect_encoding(data)).startswith("utf-8"):
        data = data.decode(encoding, "replace").encode()
    lines = data.rstrip(b"\0").splitlines(keepends=True)
    for number, written in enumerate(lines, 1):
        if not (line := written.removeprefix(codecs.BOM_UTF8).strip()):
            continue
        try:
            yield ReviewDecision.model_validate_json(line)
        except ValidationError as error:
            first = error.errors()[0]
            is_open = first["type"] == "json_invalid" and "EOF while parsing" in first["msg"]
            if is_open and not written.endswith((b"\n", b"\r")) and line.startswith(b'{"time": '[: len(line)]):
                yield None
                return
            if line.decode(errors="replace").encode() != line:
                raise ValueError(f"line {number}: the text is not in UTF-8; save the file as UTF-8") from None
            where = "".join(f"{part}: " for part in first["loc"])
            fault = "it ends before its decision does" if is_open else where + first["msg"]
            raise ValueError(f"line {number}: {fault}; correct or delete that line") from None


def list_active_decisions(decisions: Sequence[ReviewDecision], *, of_checks: bool = False) -> list[ReviewDecision]:
    """The ``decisions`` without those that were undone, and without the undos. Undoing an undo brings its decision back.

    The lines of spot checks decide nothing, so they are left out. ``of_checks`` gives only them.
    """
    undone = set[str | None]()
    standing = []
    for decision in reversed(decisions):
        if decision.id in undone:
            continue
        if decision.action == "undo":
            undone.add(decision.undoes)
        elif (decision.action == "check") == of_checks:
            standing.append(decision)
    return standing[::-1]


def append_decisions(root: Path, decisions: Iterable[ReviewDecision]) -> None:
    """Add ``decisions`` to the file of the dataset ``root``. They are stored when this returns. Raises ``OSError``."""
    path = root / DECISIONS_NAME
    if is_remote(root) or not _ends_with_a_line(path):
        write_decisions(root, [*read_decisions(root), *decisions])
        return
    with path.open("ab") as file:
        file.write(b"".join(decision.to_json_line() for decision in decisions))
        file.flush()
        os.fsync(file.fileno())
    with suppress(UserError):  # the decisions are saved, so the reviewer must not be told otherwise
        lines = set(map(bytes.strip, path.read_bytes().splitlines())) - {b""}
        add_to_inventory(root, [DECISIONS_NAME], decisions=len(lines))


def write_decisions(root: Path, decisions: Iterable[ReviewDecision]) -> None:
    """Replace the file, whole or not at all."""
    lines = [decision.to_json_line() for decision in decisions]
    write_atomic(root / DECISIONS_NAME, b"".join(lines))
    add_to_inventory(root, [DECISIONS_NAME], decisions=len(lines))


def _ends_with_a_line(path: Path) -> bool:
    """Whether the file is there, is in UTF-8, and was not cut off."""
    try:
        with path.open("rb") as file:
            encoding = json.detect_encoding(file.read(4))
            file.seek(max(0, file.seek(0, os.SEEK_END) - 1))
            return encoding.startswith("utf-8") and file.read() == b"\n"
    except FileNotFoundError:
        return False
