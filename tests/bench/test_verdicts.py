"""The yardstick's arithmetic, against figures that were worked out by hand."""

import pytest

from bench.verdicts.__main__ import summarise
from bench.verdicts.labelling import OURS, Video, read_makers
from bench.verdicts.scoring import Delivered, Lost, Verdicts, score
from faceloom.errors import UserError

VIDEO = Video(
    path="a.mp4",
    sha256="",
    cuts=[2],
    jump_cuts=[12],
    spans=[[0, 22, "usable"], [22, 26, "covered", "turned"], [26, 30, "unsure"]],
    overlays=[[2, 7, 0.1, 0.85, 0.9, 0.95]],
)


@pytest.mark.parametrize(
    ("clip", "faults"),
    [
        (Delivered(2, 6), {"overlay"}),
        (Delivered(2, 6, (0, 0, 1, 0.85)), set()),
        (Delivered(8, 12), set()),
        (Delivered(9, 13), {"cut"}),
        (Delivered(19, 23), {"covered", "turned"}),
    ],
)
def test_a_clip_has_the_faults_of_its_span_and_crop(clip, faults):
    scored = score(VIDEO, Verdicts([clip, Delivered(26, 30)]))
    assert (set(scored.faults), scored.clips, scored.fit) == (faults, 1, not faults)


def test_a_frame_that_is_lost_at_a_true_cut_has_a_true_reason():
    at_cut, elsewhere = (Verdicts(lost=[Lost(at, at + 0.1, "shot_too_short")]) for at in (12, 14))
    assert (score(VIDEO, at_cut).true_reasons, score(VIDEO, elsewhere).true_reasons) == (1, 0)


def test_seconds_and_cuts_are_counted_once():
    lost = [Lost(0, 2, "shot_too_short"), Lost(12, 16, "shot_too_short"), Lost(16, 22, "leftover", False)]
    lost += [Lost(22, 30, "hand"), Lost(22, 26, "motion"), Lost(2, 12, "face_too_small")]
    scored = score(VIDEO, Verdicts([Delivered(2, 12), Delivered(7, 12)], lost, [2, 12.08, 14, 14.08, 24]))
    assert (scored.usable_s, scored.delivered, scored.true_reasons) == pytest.approx((20, 0.5, 0.625), abs=0.002)
    assert +scored.gains_s == pytest.approx({"shot_too_short": 2, "hand": 2, "motion": 2})
    assert +scored.costs_s == pytest.approx({"shot_too_short": 4, "leftover": 6})
    assert (scored.false_cuts, scored.found_jump_cuts, scored.jump_cuts) == (1, 1, 1)


def test_a_short_video_counts_like_a_long_one():
    short = Video(path="b.mp4", sha256="", spans=[[0, 4, "usable"]])
    cells = summarise([score(short, Verdicts([Delivered(0, 4)])), score(VIDEO, Verdicts())])
    assert cells[:5] == ["2", "1", "1.00", "24", "0.50"]


@pytest.mark.parametrize("spans", ["[[0, 2, usable], [3, 4, usable]]", "[[0, 2, good]]", "[[0, 2, usable, small]]"])
def test_bad_labels_are_refused(spans, tmp_path):
    (tmp_path / "ours.yaml").write_text(f"{{repository: ours, videos: [{{path: a, sha256: b, spans: {spans}}}]}}")
    with pytest.raises(UserError, match=r"ours\.yaml"):
        read_makers(tmp_path)


def test_our_labels_have_half_an_hour_of_different_videos_from_forty_makers():
    makers = read_makers(OURS)
    videos = [video for maker in makers for video in maker.videos]
    assert len({maker.repository for maker in makers}) >= 40
    assert len({video.sha256 for video in videos}) == len(videos)
    assert sum(video.spans[-1].t1_s for video in videos) >= 1800
