"""Which clips the page shows first."""

import numpy as np
import pytest

from faceloom.builder.overview.near_misses import LimitProximity
from faceloom.builder.recipe import BuildRecipe
from tests.lean import lean


def test_the_clip_nearest_to_a_limit_is_the_most_doubtful_whatever_the_unit():
    config = lean()
    most_yaw, least_px = config.motion.max_yaw_deg, config.character.min_face_px
    statistics = {
        "yaw_p95_deg": np.array([5, 5, 5, 5 + 0.9 * (most_yaw - 5), np.nan]),
        "face_height_px": np.array([least_px + 100, least_px + 100, least_px + 5, least_px + 100, least_px + 500.0]),
        "shot_run_s": np.array([config.window.min_frames / 12, 60, 60, 60, 60]),  # a short shot is no fault
    }
    doubts = LimitProximity.from_statistics(statistics, 5, config)
    assert doubts.share == pytest.approx([0, 0, 0.95, 0.9, 0])
    assert doubts.describe_sample(0) is None
    assert doubts.describe_sample(2) == (
        "face too small",
        f"face_height_px is {least_px + 5:.0f}, rejected below {least_px:.0f}",
    )
    assert doubts.describe_sample(3)[0] == "head turned to the side"


def test_a_value_that_reads_like_its_limit_is_not_said_twice():
    doubts = LimitProximity.from_statistics({"yaw_p95_deg": np.array([5, 5, 44.999])}, 3, lean())
    assert doubts.describe_sample(2)[1] == "yaw_p95_deg is at its threshold, 45"


def test_an_enlargement_that_the_search_for_a_crop_chose_is_no_doubt():
    assert not LimitProximity.from_statistics(
        {"upscale": np.array([1, 1, 1.5])}, 3, BuildRecipe().make_config()
    ).share.any()


def test_a_build_doubts_a_poor_picture_but_not_by_a_rule_that_is_off():
    statistics = {
        "picture_blur_px": np.array([3.1, 1, 1]),
        "picture_compression": np.array([0.3, 0.8, 0.3]),
        "occluded_share": np.array([0, 0, 0.6]),
    }
    doubts = LimitProximity.from_statistics(statistics, 3, BuildRecipe().make_config())
    assert [doubts.describe_sample(row)[0] for row in (0, 1)] == [
        "face blurred or enlarged",
        "face spoilt by compression",
    ]
    assert doubts.share[2] == 0


def test_a_value_far_from_its_limit_has_not_nearly_failed_although_the_others_are_further():
    config = lean()
    config = config.model_copy(update={"quality": config.quality.model_copy(update={"min_sharpness": 30})})
    doubts = LimitProximity.from_statistics({"sharpness": np.array([174, 36, 500, 600, 700])}, 5, config)
    assert doubts.describe_sample(0) is None
    assert doubts.describe_sample(1)[1] == "sharpness is 36, rejected below 30"
