"""The conclusion of an evaluation, on results that are made from the motion of a real face."""

from dataclasses import replace

import pytest

from faceloom.evaluation.compare import compare_with_driver
from faceloom.evaluation.conclusion import conclude
from faceloom.evaluation.measure import Measure
from faceloom.evaluation.track import FaceTrack
from faceloom.evaluation.video import VideoReport


def report(result, seen, distance=0.2):
    compared = compare_with_driver(result, seen, 2)
    return VideoReport("v", "", compared.measures | {"identity_distance": Measure(distance, 16, 16)}, compared.curves)


def test_a_copy_follows_and_keeps_the_identity(seen):
    text = conclude([report(seen, seen)] * 4)
    assert all(f"{part} follow" in text for part in ("lips", "eyes", "head"))
    assert "on 4 videos" in text
    assert "identity is kept" in text
    assert "late" not in text


def test_a_still_of_somebody_else_does_not(seen):
    still = FaceTrack(*(values[[0] * len(seen)] for values in vars(seen).values()))
    text = conclude([report(still, seen, 0.8)] * 4)
    assert all(f"{part} not follow" in text for part in ("lips do", "eyes do", "head does"))
    assert "identity is lost in 4 videos" in text


def test_a_delay_that_the_metrics_forgive_is_named(seen):
    assert "2 frames late" in conclude([report(seen.read(-2, len(seen)), seen)] * 4)
    assert "1 frame early" in conclude([report(seen.read(1, len(seen)), seen)] * 4)


def test_lips_that_hardly_open_only_partly_follow(seen):
    faint = replace(seen, lip_gap_cm=0.1 * seen.lip_gap_cm)
    assert "lips partly follow the driving video (correlation 1.00, but they open only 10%" in conclude(
        [report(faint, seen)] * 4
    )


@pytest.mark.parametrize(("num_videos", "num_people"), [(1, None), (3, None), (20, 3)])
def test_too_few_videos_or_people_get_figures_and_no_verdict(seen, num_videos, num_people):
    text = conclude([report(seen, seen)] * num_videos, num_people)
    assert "too little data" in text
    assert "correlation 1.00" in text
    assert "follow" not in text


def test_failed_and_faceless_results_do_not_count(seen):
    faceless = seen.read(len(seen), len(seen))
    assert conclude([VideoReport("v", "it is missing"), report(faceless, seen)]) is None
