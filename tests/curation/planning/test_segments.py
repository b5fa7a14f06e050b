"""Long clips as segments, in plans whose blocks are committed by hand. The sources have no bytes, only stated lengths."""

import math
from dataclasses import replace
from fractions import Fraction
from itertools import pairwise, product
from unittest.mock import Mock

import numpy as np
import pytest

from faceloom.curation import preflight
from faceloom.curation.analysis.sampling import sample
from faceloom.curation.execution import workers
from faceloom.curation.ledger import Decision, read_ledger
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.pipeline import fetch
from faceloom.curation.planning import blocks as _blocks
from faceloom.curation.planning import lengths
from faceloom.curation.planning.advice import large_block
from faceloom.curation.planning.lengths import LengthReadOptions
from faceloom.curation.planning.segments import compute_segment_s
from faceloom.curation.planning.worker_memory import estimate_samples_per_video
from faceloom.curation.preflight import prepare_plan
from faceloom.curation.rules.outcome import Kept
from faceloom.curation.run import Runner
from faceloom.curation.stored_settings import store_config
from faceloom.host.messages.progress_hook import use_progress_display
from faceloom.runtime.progress import Progress, describe, format_count, read_state
from faceloom.shards.catalogue import tables as catalogue
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.verify import verify
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from faceloom.takedown.takedown import reserved, take_down
from faceloom.video.probe import Probe
from tests.curation.empty_runs import carry_out, whole
from tests.lean import lean

SETTINGS = lean({"video": {"piece_s": 60}, "window": {"most": 100_000}})
STEP_S = 15 * 49 / 12


class Footage:
    """Sources whose names begin with their seconds. ``read`` lists those that were asked for their length."""

    def __init__(self, folder):
        self.folder, self.out, self.read = folder, folder / "dataset", []

    def clip(self, name, **more):
        (self.folder / name).touch()
        return Clip("test", name, str(self.folder / name), **more)

    def length_s(self, path):
        self.read.append(name := path.rpartition("/")[2])
        return None if name == "broken" else float(name.partition("_")[0])

    def plan(self, clips, limit=None, **more):
        write_manifest(clips, self.folder / "manifest.parquet")
        return prepare_plan(SETTINGS, self.folder / "manifest.parquet", self.out, limit, **more)

    def carry_out(self, plan, *arguments):
        lengths.store_lengths(plan.out, plan.segments.lengths)
        carry_out(plan, *arguments)


@pytest.fixture
def footage(tmp_path, monkeypatch):
    made = Footage(tmp_path)
    monkeypatch.setattr(lengths.LengthReader, "_of_files", lambda _, paths: [*map(made.length_s, paths)])
    return made


def segments_of(clip: Clip, seconds: float, step_s: float) -> list[tuple[Clip, float]]:
    """The reference: how released versions cut one clip."""
    if not 1.5 * step_s <= seconds <= 12 * 3600:
        return [(clip, seconds if seconds < 1.5 * step_s else 0.0)]
    if clip.person_id is not None and clip.may_show is None and clip.box is None and not clip.single_shot:
        clip = replace(clip, person_id=None, may_show=clip.person_id)  # the whole of a segment may show the host
    count = int(seconds / step_s + 0.5)
    starts = [clip.t0_s, *(round(clip.t0_s + number * step_s, 6) for number in range(1, count))]
    spans = zip(
        starts, [*starts[1:], clip.t1_s], [*[step_s] * (count - 1), seconds - (count - 1) * step_s], strict=True
    )
    return [(replace(clip, t0_s=t0_s, t1_s=t1_s), lasts_s) for t0_s, t1_s, lasts_s in spans]


def to_do(plan):
    return [clip for _, clips in plan.blocks() for clip in clips]


def probed(pts_s):
    return Probe("a.mp4", 64, 48, 0, pts_s, "h264", "yuv420p", False, True)


@pytest.mark.parametrize("rate", [Fraction(30000, 1001), 12, Fraction(24000, 1001), 25, 60])
@pytest.mark.parametrize("frames", [49, 64])
def test_pieces_share_out_all_frames_and_hold_whole_windows(rate, frames):
    config = lean({"video": {"piece_s": 60}, "window": {"frames": frames}})
    source = probed(1.4 + np.arange(int(1000 * rate)) / float(rate))
    segments = [segment for segment, _ in segments_of(Clip("test", "a", "a"), 1000, compute_segment_s(config))]
    assert (segments[0].t0_s, segments[-1].t1_s) == (0, None)
    assert all(one.t1_s == next_one.t0_s for one, next_one in pairwise(segments))
    *full, last = (len(sample(source, segment, config.video).indices) for segment in segments)
    windows = round(60 * 12 / frames)
    assert set(full) <= {windows * frames, windows * frames + 1}
    assert 0.5 <= last / full[0] <= 1.5


def test_a_piece_keeps_what_the_list_says_but_not_a_person_who_may_be_elsewhere():
    clip = Clip("test", "a", "a", 10.0, 200.0, person_id="ann", licence="cc", labels='{"a":1}')
    assert segments_of(clip, 80, STEP_S) == [(clip, 80)]
    first, *_, (last, _) = segments_of(clip, 190, STEP_S)
    assert first == (replace(clip, t1_s=10 + STEP_S, person_id=None, may_show="ann"), STEP_S)
    assert last.t1_s == 200
    for sure in (replace(clip, box=(0, 0, 0.5, 1)), replace(clip, single_shot=True)):
        assert segments_of(sure, 190, STEP_S)[0][0] == replace(sure, t1_s=10 + STEP_S)


def test_what_is_short_broken_too_long_or_a_copy_stays_one_clip(footage):
    uncut = [
        *(footage.clip("80"), footage.clip("broken"), footage.clip("50000")),
        *(footage.clip("600_copy", duplicate_of="600"), footage.clip("600_span", t0_s=5.0, t1_s=20.0)),
    ]
    assert to_do(footage.plan(uncut)) == uncut
    assert sorted(footage.read) == ["50000", "80", "broken"]


def test_a_clip_past_the_longest_fails_before_a_frame_is_read(monkeypatch, tmp_path):
    (tmp_path / "a.mp4").touch()
    monkeypatch.setattr(fetch, "probe", lambda _, salvage: probed(np.arange(13 * 3600.0)))
    worker = object.__new__(workers.FaceWork)
    worker._config = SETTINGS
    ((decision, _),) = worker.decide(Clip("test", "a", str(tmp_path / "a.mp4")))
    assert decision.outcome.error == "OversizedVideoError"
    assert "lasts 13.0 hours, but at most 12" in decision.outcome.message


def test_overlapping_spans_have_a_piece_once(footage):
    plan = footage.plan([footage.clip("900", t1_s=200.0), footage.clip("900", t1_s=9000.0)])
    ids = [clip.clip_id for clip in to_do(plan)]
    assert len(ids) == len(set(ids)) == plan.record.manifest.clips == 15 + 1
    assert footage.read == ["900"]


def test_blocks_have_minutes_of_pieces_or_many_short_clips(footage):
    short = [footage.clip("900", t0_s=float(at), t1_s=at + 1.0) for at in range(640)]
    plan = footage.plan([footage.clip("3600"), *short])
    sizes = [len(clips) for _, clips in plan.blocks()]
    assert set(sizes[:29]) == {2}
    assert set(sizes[30:-1]) == {plan.config.run.block_clips} == {21}
    assert [len(seconds) for seconds in plan.clip_seconds_by_block().values()] == sizes
    assert math.isclose(sum(seconds.sum() for seconds in plan.clip_seconds_by_block().values()), 3600 + 640)
    whole(plan)
    assert not verify(footage.out)
    assert footage.plan([footage.clip("3600"), *short]).finished


def test_resuming_and_adding_read_no_file_again_and_change_no_piece(footage):
    old, new = footage.clip("400"), footage.clip("300")
    first = footage.plan([old])
    footage.carry_out(first, [0, 2], False)
    resumed = footage.plan([old])
    assert dict(resumed.blocks()) == {block: clips for block, clips in first.blocks() if block not in (0, 2)}
    footage.carry_out(resumed)
    grown = footage.plan([new, old])
    assert [clip.source_key for clip in to_do(grown)] == ["300"] * 5
    footage.carry_out(grown, [first.record.manifest.blocks], False)
    assert to_do(footage.plan([new, old])) == to_do(grown)[2:]
    footage.carry_out(footage.plan([new, old]))
    assert footage.plan([new, old]).finished
    assert footage.read == ["400", "300"]
    assert len(read_ledger(footage.out)) == 7 + 5


def test_a_limit_counts_clips_of_the_manifest(footage):
    clips = [footage.clip("400"), footage.clip("300")]
    footage.carry_out(footage.plan(clips, 1))
    assert len(read_ledger(footage.out)) == 7
    assert footage.plan(clips, 1).finished
    assert len(to_do(footage.plan(clips))) == 5


@pytest.mark.parametrize("asked", [Request(sources=("400",)), Request(persons=("ann",))])
@pytest.mark.parametrize("is_complete", [False, True])
def test_what_was_taken_down_does_not_come_back_as_pieces(footage, asked, is_complete):
    clips = [footage.clip("400", person_id="ann"), footage.clip("300")]
    if is_complete:
        whole(footage.plan(clips))
    else:
        footage.carry_out(footage.plan(clips), [0], False)
    with reserved([footage.out]):
        take_down(find([footage.out], asked), "")
    footage.carry_out(footage.plan([*clips, footage.clip("200")]))
    assert read_ledger(footage.out)["source_key"].to_pylist() == ["300"] * 5 + ["200"] * 3


def test_a_source_that_was_taken_down_is_not_opened_for_another_span(footage):
    clips = [footage.clip("400"), footage.clip("300")]
    whole(footage.plan(clips))
    with reserved([footage.out]):
        take_down(find([footage.out], Request(sources=("400",))), "")
    footage.read.clear()
    assert to_do(footage.plan([*clips, footage.clip("400", t0_s=5.0)])) == []
    assert "400" not in footage.read


def test_a_run_resumes_after_the_takedown_of_a_source_that_it_had_not_reached(footage):
    clips = [footage.clip("400"), footage.clip("300")]
    footage.carry_out(footage.plan(clips), [0], False)
    with reserved([footage.out]):
        take_down(find([footage.out], Request(sources=("300",))), "")
    footage.carry_out(footage.plan(clips))
    assert read_ledger(footage.out)["source_key"].to_pylist() == ["400"] * 7


def test_a_long_copy_is_not_decided_again_when_its_original_leaves_the_list(footage):
    footage.carry_out(footage.plan([footage.clip("400"), footage.clip("400_b", duplicate_of="400")]))
    assert to_do(footage.plan([footage.clip("400_b")])) == []


def test_a_plan_that_is_only_shown_reads_few_files(footage):
    plan = footage.plan([footage.clip(f"300_{number}") for number in range(5)], reading=LengthReadOptions(max_videos=2))
    assert (len(footage.read), plan.segments.num_unread) == (2, 3)


def test_a_limit_that_does_not_bind_reserves_no_memory():
    assert (estimate_samples_per_video(SETTINGS), large_block(SETTINGS)) == (4, None)
    assert "video.piece_s" in large_block(lean({"window": {"most": 100_000}}))


def test_the_progress_has_minutes_if_they_are_known():
    assert describe(read_state(Progress(9, footage_s=600, decided_s=90).state())) == ["1.5 of 10.0 min of footage"]
    assert describe(Progress(9).state()) == []


def test_a_record_says_nothing_of_pieces_that_are_off():
    assert "piece_s" not in store_config(lean())["video"]


def long_sources(footage, count):
    return [footage.clip(f"36000_{number}") for number in range(count)]


def minutes_of_blocks(plan):
    return {round(seconds.sum() / 60) for seconds in list(plan.clip_seconds_by_block().values())[:-1]}


def test_a_large_build_has_long_blocks_even_if_it_began_small(footage):
    clips = [footage.clip("400"), *long_sources(footage, 30)]
    assert minutes_of_blocks(footage.plan(clips)) <= {26, 27}
    assert _blocks.count_block_segments(1e7, 1e7, 60, tokens=False) == 60
    footage.carry_out(footage.plan(clips, 1))
    assert minutes_of_blocks(footage.plan(clips)) <= {26, 27}


def test_a_small_addition_to_a_large_build_has_long_blocks(footage, monkeypatch):
    monkeypatch.setattr(_blocks, "_LARGE_BLOCKS", 2)
    footage.carry_out(footage.plan([footage.clip("1200")]))
    assert footage.plan([footage.clip("1200"), footage.clip("600")]).record.manifest.sizes == (10,)
    whole(footage.plan([footage.clip("1200"), footage.clip("600")]))
    assert not verify(footage.out)


@pytest.mark.parametrize("longest_s", [0, 3600])
def test_a_large_run_keeps_the_blocks_that_it_began_with_even_without_its_record(footage, monkeypatch, longest_s):
    clips = long_sources(footage, 5)
    with monkeypatch.context() as released:
        released.setattr(_blocks, "_LONGEST_BLOCK_S", longest_s)
        footage.carry_out(begun := footage.plan(clips), [1], False)
    assert footage.plan(clips).record.manifest == begun.record.manifest
    (footage.out / "dataset.json").unlink()
    assert footage.plan(clips).record.manifest == begun.record.manifest


def test_the_pieces_of_a_plan_are_those_of_released_versions(footage):
    kinds = [{}, {"may_show": "bob"}, {"box": (0, 0, 0.5, 1)}, {"single_shot": True}, {"single_shot": False}]
    cases = product([5, 91.874, 91.875, 153.125, 1000.3, 43300], [0.0, 1 / 3], [None, 200.0], [None, "ann"], kinds)
    clips, expected = [], []
    for number, (seconds, t0_s, t1_s, person, more) in enumerate(cases):
        clips.append(footage.clip(f"{seconds}_{number}", t0_s=t0_s, t1_s=t1_s, person_id=person, **more))
        expected += segments_of(clips[-1], min(seconds, t1_s or seconds) - t0_s, STEP_S)
    plan = footage.plan(clips)
    assert list(zip(to_do(plan), plan.segments.seconds, strict=True)) == expected
    stored = [each for _, rows in plan.manifest.iter_row_batches() for each in rows["clip_id"].to_pylist()]
    assert stored == [segment.clip_id for segment, _ in expected]


@pytest.mark.parametrize("stores", [True, False])
def test_lengths_are_counted_and_stored_as_they_arrive(footage, monkeypatch, stores):
    monkeypatch.setattr(lengths, "_BATCH_CLIPS", 2)
    monkeypatch.setattr(lengths, "_STORED_EVERY_S", 0)
    names = ["broken", "100", "200", "300", "400", "500"]
    clips = [*map(footage.clip, names)]
    undisturbed = footage.plan(clips).segments.lengths.tobytes()

    def interrupt(*count):
        if count == (5, 6, "length"):
            raise InterruptedError

    with use_progress_display(interrupt), pytest.raises(InterruptedError):
        footage.plan(clips, reading=LengthReadOptions(store_in=footage.out if stores else None))
    assert [path.name for path in footage.out.iterdir()] == ["lengths.npy"] * stores
    footage.read.clear()
    assert footage.plan(clips).segments.lengths.tobytes() == undisturbed
    assert footage.read == (["broken", "400", "500"] if stores else names)


def test_a_later_plan_opens_no_catalogued_block_and_makes_no_known_clip(footage, monkeypatch):
    clips = [footage.clip("400"), footage.clip("30"), footage.clip("200")]
    whole(footage.plan(clips[:2]))
    lengths.store_lengths(footage.out, footage.plan(clips[:2]).segments.lengths)
    monkeypatch.setattr(catalogue, "MIN_CATALOGUE_BLOCKS", 1)
    catalogue.Catalogue(footage.out).update([LEDGER_CATALOGUE_TABLE])
    for fragment in (footage.out / "ledger").iterdir():
        fragment.write_bytes(b"not to be read")
    made = set()
    monkeypatch.setattr(preflight, "refuse_absent_footage", lambda _: None)
    monkeypatch.setattr(Clip, "__post_init__", lambda clip: made.add(clip.source_key))
    assert len(to_do(footage.plan(clips, earlier=footage.plan(clips)))) == 3
    assert made == {"200"}


def test_the_progress_of_a_run_counts_its_new_videos(footage):
    footage.carry_out(footage.plan([old := footage.clip("100")]))
    plan = footage.plan([footage.clip("120"), old, footage.clip("20")])
    runner = Runner.__new__(Runner)
    runner.plan, runner.watch, runner.progress = plan, Mock(), Progress(plan.record.manifest.clips)
    runner.undecided_s, runner.open_ids = {}, {}
    counts = []
    for _, clips in runner.blocks():
        for clip in clips:
            runner.decided(clip, Decision(clip, Kept()))
            counts.append(format_count(runner.progress.state()))
    assert counts == ["0 of 2 videos", "1 of 2 videos", "2 of 2 videos"]
