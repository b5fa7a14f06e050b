"""The labels: what a person would say of each second of a video. ``README.md`` beside this file defines them."""

import hashlib
from itertools import pairwise
from pathlib import Path
from typing import Any, Literal, NamedTuple, Self

from pydantic import BaseModel, ConfigDict, ValidationError, field_validator, model_validator

from faceloom.errors import UserError
from faceloom.text.settings_yaml import load_yaml

OURS = Path(__file__).with_name("labels")
Word = Literal[
    "usable", "unsure", "no face", "small", "turned", "covered", "cut off", "other people", "overlay", "poor picture",
    "still", "transition",
]  # fmt: skip


class Span(NamedTuple):
    """Seconds from the first frame, and ``usable``, ``unsure`` or their faults."""

    t0_s: float
    t1_s: float
    words: frozenset[Word]


class Video(BaseModel):
    """The labels of one file. An overlay is t0 and t1 in seconds, then x0, y0, x1 and y1 in shares of the frame."""

    model_config = ConfigDict(extra="forbid")
    path: str
    segments: int | None = None
    sha256: str
    traits: list[str] = []
    cuts: list[float] = []
    jump_cuts: list[float] = []
    spans: list[Span]
    overlays: list[tuple[float, float, float, float, float, float]] = []

    @field_validator("spans", mode="before")
    @classmethod
    def _group_words(cls, rows: list[list[Any]]) -> list[tuple[Any, ...]]:
        return [(*row[:2], row[2:]) for row in rows]

    @model_validator(mode="after")
    def _check(self) -> Self:
        if not self.spans or self.spans[0].t0_s or any(a.t1_s != b.t0_s for a, b in pairwise(self.spans)):
            raise ValueError("the spans must follow each other from 0, without gaps")
        for t0_s, t1_s, words in self.spans:
            if t1_s <= t0_s or not words or (len(words) > 1 and words & {"usable", "unsure"}):
                raise ValueError(f"the span at {t0_s} s needs a length, and either usable, unsure or its faults")
        if not all(0 <= x0 < x1 <= 1 and 0 <= y0 < y1 <= 1 for _, _, x0, y0, x1, y1 in self.overlays):
            raise ValueError("an overlay's box must be x0, y0, x1, y1 in shares of the frame")
        return self


class Maker(BaseModel):
    """One file of labels. ``repository`` may be any name."""

    model_config = ConfigDict(extra="forbid")
    repository: str
    commit: str | None = None
    videos: list[Video]

    @property
    def is_aside(self) -> bool:
        """Whether it is in the third that is never used for tuning. Nobody chooses, and more makers change nothing."""
        return int.from_bytes(hashlib.sha256(self.repository.encode()).digest()) % 3 == 0


def read_makers(folder: Path) -> list[Maker]:
    """All ``*.yaml`` in ``folder``. Raises :class:`UserError` that names a bad one."""
    makers = []
    for file in sorted(folder.glob("*.yaml")):
        try:
            makers.append(Maker.model_validate(load_yaml(file.read_text("utf-8-sig"), str(file))))
        except (ValidationError, UnicodeDecodeError, TypeError) as error:
            raise UserError(f"{file}: {error}") from None
    return makers
