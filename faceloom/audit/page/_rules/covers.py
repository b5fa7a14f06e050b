"""Looks for a frame with covered mouth or eyes. A dataset stores only how long that lasts in a window."""

from dataclasses import replace

import numpy as np

from faceloom.audit.page._rules.moments import EvidenceMoment, LocatedMoment, OcclusionCheckFrame, compute_bounding_box
from faceloom.audit.page._sources import ReaderProcessPool, read_in_subprocesses
from faceloom.curation._pipeline.judged import CuratedSource
from faceloom.curation.config import CurationConfig
from faceloom.curation.footage.video import FrameReader
from faceloom.curation.measure._cover import Cover

_DEADLINE_S = 90.0


def find_occluded_frame(
    placed: LocatedMoment, source: CuratedSource, config: CurationConfig, readers: ReaderProcessPool | None
) -> LocatedMoment:
    """The first of the ``looks`` of ``placed`` that the network finds covered. Without one, ``placed`` as it is."""
    if placed.looks:
        (at,) = read_in_subprocesses(_search, [(source, config, placed.looks)], _DEADLINE_S, readers=readers)
        if isinstance(at, int) and at >= 0:
            look = placed.looks[at]
            face = compute_bounding_box(look.points)
            return replace(placed, moment=EvidenceMoment("value", ()), times_s=(look.time_s,), faces=(face,))
    return placed


def _search(asked: tuple[CuratedSource, CurationConfig, tuple[OcclusionCheckFrame, ...]]) -> int:
    source, config, looks = asked
    try:
        cover = Cover(**config.measures[Cover.name])._with_versions(config.weights)
        finder = cover.load("cpu")
        with source.open() as probed:
            shown_s = probed.pts_s - probed.pts_s[0]
            frames = FrameReader(probed).frames(np.searchsorted(shown_s, [look.time_s - 1e-4 for look in looks]))
            for at, (frame, look) in enumerate(zip(frames, looks, strict=True)):
                if cover.is_covered(finder.estimate(frame, look.points[:, :2] * frame.shape[1::-1])):
                    return at
    except Exception:  # the page then says that it does not show the deciding frame
        return -1
    return -1
