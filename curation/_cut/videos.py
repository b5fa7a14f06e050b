"""The table of the analysis that says which sample has the video for which frames, so that none is encoded twice."""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import av
import cv2
import pyarrow as pa

from faceloom.curation._analyse.store import AnalysisStore, AnalysisTable

ENCODER_VERSIONS = av.__version__, cv2.__version__
"""Other versions may give other bytes for the same frames."""

SampleFieldsLoader = Callable[[str], Mapping[str, bytes]]
"""Gives those fields of an earlier build's sample, by its id, that are undamaged and were made as they would be now."""


@dataclass(frozen=True)
class SampleVideoRecord:
    """The ``video.mp4`` of the ``sample`` with this id. ``audio`` is as in its ``meta.json``."""

    sample: str
    sha256: str
    audio: str


VIDEOS: AnalysisTable[SampleVideoRecord] = AnalysisTable(
    "videos",
    1,
    dict.fromkeys(("sample", "sha256", "audio"), pa.string()),
    vars,
    lambda row: SampleVideoRecord(row["sample"], row["sha256"], row["audio"]),
)


@dataclass(frozen=True)
class SampleVideoCache:
    """The videos of one clip's samples. ``inputs`` are all that a video depends on besides the source."""

    store: AnalysisStore
    fields_of: SampleFieldsLoader | None = None

    def has(self, inputs: object) -> bool:
        """Whether the earlier build has made this video. It may be lost since."""
        return self.store.peek(VIDEOS, [ENCODER_VERSIONS, inputs]) is not None

    def load_earlier_sample(self, inputs: object) -> tuple[Mapping[str, bytes], str] | None:
        """The fields of the earlier sample with this video, and its ``audio``; None if there is none to be trusted."""
        video = self.store.peek(VIDEOS, [ENCODER_VERSIONS, inputs])
        if video is None or self.fields_of is None:
            return None
        fields = self.fields_of(video.sample)
        return (fields, video.audio) if _sha256(fields.get("video.mp4", b"")) == video.sha256 else None

    def record_video(self, inputs: object, sample: str, video: bytes, audio: str) -> None:
        """Tell later builds that ``sample`` has this ``video``."""
        self.store.record_result(VIDEOS, [ENCODER_VERSIONS, inputs], SampleVideoRecord(sample, _sha256(video), audio))


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
