"""Find a frame in which the mouth or the eyes are covered, to illustrate the rule ``cover_on_face`` on the audit page.

A dataset stores only how long the face is covered in a window of frames, and not when. The occlusion model therefore
runs again on a few frames of the source video.
"""

from dataclasses import replace

import numpy as np

from faceloom.audit.page.rules.moments import EvidenceMoment, LocatedMoment, OcclusionCheckFrame, compute_bounding_box
from faceloom.audit.sources import ReaderProcessPool, read_in_subprocesses
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.cover import Cover
from faceloom.curation.pipeline.judged import CuratedSource
from faceloom.video.frame_reader import FrameReader

_DEADLINE_S = 90.0
"""The time limit for searching one window, including loading the model."""


def find_occluded_frame(
    located: LocatedMoment, source: CuratedSource, config: CurationConfig, readers: ReaderProcessPool | None
) -> LocatedMoment:
    """Move a moment to the first of its candidate frames (``looks``) in which the model finds the face covered.

    The moment is returned unchanged if it has no candidates, if none is covered, or if the search fails.

    Args:
        located: The *moment*, which is the frames that were chosen so far to illustrate a rejection. Each of its
            candidates has a time in the source, and the face's landmarks as fractions of the frame.
        readers: The processes in which the model runs, or None to start a new one.
    """
    if located.looks:
        (index,) = read_in_subprocesses(
            _find_first_covered, [(source, config, located.looks)], _DEADLINE_S, readers=readers
        )
        if isinstance(index, int) and index >= 0:
            candidate = located.looks[index]
            face = compute_bounding_box(candidate.points)

            # The kind "value" tells the page that this frame is one of those that the rule has counted.
            return replace(located, moment=EvidenceMoment("value", ()), times_s=(candidate.time_s,), faces=(face,))
    return located


def _find_first_covered(task: tuple[CuratedSource, CurationConfig, tuple[OcclusionCheckFrame, ...]]) -> int:
    """Return the index of the first candidate frame with a covered face, or -1 if there is none or an error occurs.

    Args:
        task: The source video, the dataset's configuration, and the candidate frames.
    """
    source, config, candidates = task
    try:
        # Use the settings and the versions of the weights with which the dataset was measured.
        cover = Cover(**config.measures[Cover.name]).with_weight_versions(config.weights)
        model = cover.load("cpu")
        with source.open() as probed:
            frame_times_s = probed.pts_s - probed.pts_s[0]

            # Search slightly before each time, so that rounding cannot select the following frame.
            frames = FrameReader(probed).frames(
                np.searchsorted(frame_times_s, [candidate.time_s - 1e-4 for candidate in candidates])
            )
            for index, (frame, candidate) in enumerate(zip(frames, candidates, strict=True)):
                if cover.is_covered(model.estimate(frame, candidate.points[:, :2] * frame.shape[1::-1])):
                    return index
    except Exception:  # The page then says that it does not show the deciding frame.
        return -1
    return -1
