"""A build's tracks have corrected lips, also if it reuses an analysis that lacks the correction."""

from unittest.mock import patch

import pytest

from faceloom.curation.analysis.store.cache import AnalysisStore, iter_stored_results
from faceloom.curation.analysis.store.tables import TRACKS_TABLE
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.clock import StepClock
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.clip import VideoPipeline
from faceloom.landmarks.lips import LipCorrector
from faceloom.video.probe import probe
from tests import videos
from tests.landmarks.full_lips import OPEN, film_full_lips, measure_gaps
from tests.lean import load_lean


@pytest.mark.parametrize(
    ("runtime", "former_tags"), [("litert", {}), ("mediapipe", {}), ("litert", {"lips_version": 1})]
)
def test_reuse_tracks_an_uncorrected_face_again_and_keeps_the_census(task_file, tmp_path, runtime, former_tags):
    frames = film_full_lips()
    clip = Clip("set", "a.mp4", str(videos.write(tmp_path / "a.mp4", [*frames], rate=12, options={"crf": "4"})))
    window = ["window.frames=13", "window.min_frames=9", "window.min_take_frames=9"]
    config = load_lean(
        None, [f"landmarks.runtime={runtime}", "character.min_face_px=36", "crop.max_upscale=8", *window]
    )
    tools = FaceTools.load(task_file, config)

    def analyse(earlier=None, *, footage=True):
        store = AnalysisStore(clip.clip_id, "source", earlier, footage=footage)
        VideoPipeline(clip, tools, config, StepClock(), store).select_windows(probe(clip.path))
        (sightings,) = iter_stored_results(store.to_tables(), TRACKS_TABLE)
        return store.to_tables(), measure_gaps(sightings.record.points, frames[0])

    with (
        patch("faceloom.curation.analysis.segment_reader.get_lip_tags", return_value=former_tags),
        patch.object(LipCorrector, "correct"),
    ):
        former_tables, former_gaps = analyse()
    with patch("faceloom.curation.analysis.segment_reader.scan_census_frames", side_effect=AssertionError):
        tables, gaps = analyse(former_tables)
    with patch("faceloom.curation.analysis.segment_reader.track_face_in_frames", side_effect=AssertionError):
        assert analyse(tables)[0] == tables
        assert analyse(former_tables, footage=False)[1] == pytest.approx(former_gaps)
    tools.finder.close()

    assert (former_gaps > OPEN).mean() > 0.5
    assert gaps.max() < OPEN
