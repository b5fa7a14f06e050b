"""Record which sample holds the video for which frames and crop, so that a later build need not encode it again.

The records are a table in the *store*, the cache of an input video's analysis results. Its ``peek`` looks up what an
earlier build has recorded under a key, and ``record_result`` saves a result with this build.
"""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import av
import cv2
import pyarrow as pa

from faceloom.curation.analysis.store.cache import AnalysisStore, AnalysisTable

ENCODER_VERSIONS = av.__version__, cv2.__version__
"""The versions of PyAV and OpenCV.

They are part of a video's key, because others may give other bytes for the same frames.
"""

SampleFieldsLoader = Callable[[str], Mapping[str, bytes]]
"""A function that loads the fields of an earlier build's sample, given its id.

It returns only the fields that are undamaged and were made as they would be now.
"""


@dataclass(frozen=True)
class SampleVideoRecord:
    """A reference to an encoded ``video.mp4``.

    Attributes:
        sample: The id of the sample that holds the video.
        sha256: The hash of the video's bytes.
        audio: What became of its audio, as in the sample's ``meta.json``.
    """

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
"""The table of the stored analysis that holds these references.

The arguments are its name, the revision of its format, its columns, and the conversions of a record to a row and back.
"""


@dataclass(frozen=True)
class SampleVideoCache:
    """Finds and records the encoded videos of one manifest entry's samples.

    The methods identify a video by ``inputs``: everything that it depends on besides the source file.

    Attributes:
        fields_of: Loads the fields of an earlier build's sample. Without it, no video is reused.
    """

    store: AnalysisStore
    fields_of: SampleFieldsLoader | None = None

    def has(self, inputs: object) -> bool:
        """Return whether the earlier build recorded this video. It may have been lost since."""
        return self.store.peek(VIDEOS, [ENCODER_VERSIONS, inputs]) is not None

    def load_earlier_sample(self, inputs: object) -> tuple[Mapping[str, bytes], str] | None:
        """Return the reusable fields and the audio status of the earlier sample that has this video.

        Return None if there is no such sample, or if its video is missing or does not have the recorded hash.
        """
        record = self.store.peek(VIDEOS, [ENCODER_VERSIONS, inputs])
        if record is None or self.fields_of is None:
            return None
        fields = self.fields_of(record.sample)
        return (fields, record.audio) if _sha256(fields.get("video.mp4", b"")) == record.sha256 else None

    def record_video(self, inputs: object, sample: str, video: bytes, audio: str) -> None:
        """Record for later builds that the sample with the id ``sample`` holds this video and audio status."""
        self.store.record_result(VIDEOS, [ENCODER_VERSIONS, inputs], SampleVideoRecord(sample, _sha256(video), audio))


def _sha256(data: bytes) -> str:
    """Return the SHA-256 of ``data`` as hex digits."""
    return hashlib.sha256(data).hexdigest()
