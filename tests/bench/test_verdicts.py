"""The yardstick's arithmetic, against figures that were worked out by hand."""

import hashlib
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pytest
from scipy.stats import binom

from bench.verdicts import __main__ as command
from bench.verdicts.figures import average, judge_order, pool
from bench.verdicts.labelling import OURS, Video, read_makers
from bench.verdicts.reading import read_build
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
PLAIN, MARGINAL = True, False


@pytest.mark.parametrize(
    ("clip", "faults"),
    [
        (Delivered(2, 6), {("overlay", PLAIN)}),
        (Delivered(2, 6, (0, 0, 1, 0.9)), {("overlay", PLAIN)}),
        (Delivered(2, 6, (0, 0, 1, 0.88)), {("overlay", MARGINAL)}),
        (Delivered(2, 6, (0, 0, 1, 0.85)), set()),
        (Delivered(8, 12), set()),
        (Delivered(9, 13), {("cut", PLAIN)}),
        (Delivered(19, 23), {("covered", MARGINAL), ("turned", MARGINAL)}),
        (Delivered(19, 23.1), {("covered", PLAIN), ("turned", PLAIN)}),
    ],
)
def test_a_clip_has_the_faults_of_its_span_and_crop(clip, faults):
    scored = score(VIDEO, Verdicts([clip, Delivered(26, 30)]))
    assert (set(scored.faults), scored.clips, scored.fit) == (faults, 1, not faults)


@pytest.mark.parametrize(
    ("first", "second", "plain"),
    [("turned", "usable", 0), ("turned", "covered", 1), ("still", "usable", 1), ("turned", "no face", 1)],
)
def test_brief_faults_add_up_and_some_are_always_plain(first, second, plain):
    video = Video(path="", sha256="", spans=[[0, 0.6, first], [0.6, 3, "usable"], [3, 3.6, second]])
    scored = score(video, Verdicts([Delivered(0, 3.6)]))
    assert (scored.plain, scored.marginal) == (plain, 1 - plain)


def test_the_order_is_judged_by_its_first_quarter_and_by_pairs():
    doubts = [(0.9, True), (0.8, False), (0.8, True), *[(0.1, False)] * 5]
    cells = judge_order([("maker", SimpleNamespace(doubts=doubts))])
    assert [*cells.values()] == ["1 of 2", f"{11.5 / 12:.2f}"]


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


def test_a_short_video_counts_like_a_long_one_unless_they_are_pooled():
    short = Video(path="b.mp4", sha256="", spans=[[0, 4, "usable"]])
    clips = [Delivered(2, 6), Delivered(8, 11), Delivered(19, 23), Delivered(26, 30)]
    group = [("ours", score(short, Verdicts([Delivered(0, 4)]))), ("ours", score(VIDEO, Verdicts(clips)))]
    assert [*average(group).values()][:3] == ["2", "0.667", "0.750"]
    assert [*pool(group).values()] == ["1", "4", "1", "1", "2", "1", "0.750", "0.500", "14 of 24", "0.583", "7", ""]
    empty = Video(path="c.mp4", sha256="", spans=[[0, 36, "no face"]])
    lost = [("ours", score(each, Verdicts(lost=[Lost(0, 36, "no_face")]))) for each in (short, empty)]
    assert pool(lost)["true reasons"] == "0.900"


def test_more_videos_of_the_same_makers_do_not_narrow_the_interval():
    fit, cut = (score(VIDEO, Verdicts([Delivered(at, at + 4)])) for at in (8, 9))
    group = [(str(maker), fit if maker < 10 else cut) for maker in range(20)] + [("no clips", score(VIDEO, Verdicts()))]
    low, high = binom.ppf([0.025, 0.975], 20, 0.5) / 20
    assert pool(group)["no fault"] == pool(group * 9)["no fault"] == f"0.500 ({low:.2f} to {high:.2f})"


def test_builds_are_judged_as_one_and_those_kept_aside_get_no_details(tmp_path, monkeypatch, capsys):
    for name, repository in (("a", "IPCV/VoViT"), ("b", "afourast/avobjects")):
        (tmp_path / name).write_text(name)
        video = {"path": name, "sha256": hashlib.sha256(name.encode()).hexdigest(), "traits": ["conversation", "phone"]}
        video["spans"] = [[0, 4, "covered" if name == "a" else "usable"]]
        (tmp_path / f"{name}.yaml").write_text(str({"repository": repository, "videos": [video]}))
    monkeypatch.setattr(command, "find_dataset", tmp_path.joinpath)
    monkeypatch.setattr(command, "read_build", lambda path: {path: Verdicts([Delivered(0, 4)])})
    monkeypatch.setattr("sys.argv", arguments := ["verdicts", "--videos", "--labels", str(tmp_path), "a", "b"])
    command.main()
    report = capsys.readouterr().out
    assert "| kept aside, conversation | 1 | 1 | 1 | 0 |" in report
    assert "| afourast/avobjects, b | 1 | 1 | 0 | 0 |" in report
    assert not any(detail in report for detail in ("VoViT", "aside, phone", "covered"))
    arguments.append("a")
    with pytest.raises(SystemExit, match="judge each alone"):
        command.main()


def test_a_build_by_an_earlier_release_is_read(tmp_path):
    with tarfile.open(Path(__file__).parents[1] / "stored_data/c807b59b.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    (verdicts,) = read_build(tmp_path / "finished/dataset").values()
    assert len(verdicts.clips) == len([*tmp_path.glob("finished/export/videos/*.mp4")]) > 0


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
