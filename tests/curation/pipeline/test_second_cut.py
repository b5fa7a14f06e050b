"""A second cut takes from the first what is the same, gives the bytes of a fresh one, and trusts nothing else."""

import json
import shutil
import tarfile
from collections import Counter
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from faceloom.curation import run
from faceloom.curation.execution import workers
from faceloom.curation.extraction import drafts, finish
from faceloom.curation.extraction.shared_tokens import iter_samples_with_tokens
from faceloom.curation.face_tokens.encoder import PatchTokens
from faceloom.curation.ledger import read_ledger
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.stored_window import StoredWindow, iter_stored_samples
from faceloom.curation.pipeline.curated_source import SourceFinder
from faceloom.curation.pipeline.reuse import ReusableAnalysis
from faceloom.curation.planning.fingerprints import flow_fingerprint, tokens_fingerprint
from faceloom.curation.rules.outcome import Kept
from faceloom.errors import UserError
from faceloom.landmarks.record import quantise
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import read_index, read_layer_file
from faceloom.shards.schema import encode_field
from faceloom.storage.whole_files import make_folder, serialise_table
from faceloom.video.errors import VideoError
from faceloom.video.frame_reader import FrameReader
from tests import combs, videos
from tests.curation.datasets import record_of
from tests.landmarks.eyes import make_eyes
from tests.lean import lean, load_lean

SETTINGS = [
    "flow.model=raft-small",
    "sample_video.preset=ultrafast",
    "character.min_face_px=40",
    "crop.max_upscale=5",
    "motion.max_roll_deg=35",
    "window.frames=13",
    "window.min_frames=13",
    "occlusion.hands=false",
    "run.store_analysis=true",
]
CALLS = Counter()


def counted(name, function):
    def counting(*arguments, **options):
        CALLS[name] += 1
        return function(*arguments, **options)

    return counting


class Estimator:
    """In place of RAFT, whose cost is not the point here. Its flow depends on the pixels and on the settings."""

    dtype = "fp32"

    def __init__(self, config):
        CALLS["loaded"] += 1
        self.config = config.flow

    def split_pairs(self, frames, _faces):
        CALLS["flow"] += 1
        return ((torch.tensor(frame[::4, ::4, :2]) / self.config.iterations, None) for frame in frames[1:])


@pytest.fixture(scope="module", autouse=True)
def counting():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(finish, "_estimator", lambda config: None if config.flow.model == "none" else Estimator(config))
        patch.setattr(finish, "_set_threads", lambda _: None)
        patch.setattr(finish, "bring_to_node", lambda _: None)
        patch.setattr(drafts, "encode_sample", counted("encoded", drafts.encode_sample))
        patch.setattr(PatchTokens, "__call__", counted("tokens", PatchTokens.__call__))
        patch.setattr(FrameReader, "decode_frames", counted("passes", FrameReader.decode_frames))
        yield


@dataclass
class Cut:
    decisions: list
    samples: list
    analysis: dict
    fingerprints: dict
    calls: Counter

    @property
    def content(self):
        tables = {name: serialise_table(rows) for name, rows in self.analysis.items()}
        return [(each.clip, each.statistics) for each in self.decisions], self.samples, tables


def cut(clip, *settings, reuse=None):
    config = load_lean(None, [*SETTINGS, *settings])
    fingerprints = {"face": "one", **flow_fingerprint(config.flow), **tokens_fingerprint(config.face)}
    CALLS.clear()
    face = workers.FaceWork(config, earlier=reuse and ReusableAnalysis.from_datasets(reuse).for_build(fingerprints))
    flow, decided = workers.FlowWork(config, reusing=reuse is not None), face.decide(clip)
    assert all(decision.outcome == Kept() for decision, _ in decided), decided[0][0].outcome
    decisions, samples = zip(*(flow.finish(*each) for each in decided), strict=True)
    return Cut(list(decisions), list(samples), face._analysis, fingerprints, CALLS.copy())


@pytest.fixture(scope="module")
def first(counting, man, tmp_path_factory):
    """A first build of two samples: its clip, its cut and its dataset."""
    folder = tmp_path_factory.mktemp("first")
    tone = np.sin(np.arange(3 * videos.SOUND_RATE, dtype=np.float32) ** 1.1 / 40)[None] / 2
    clip = Clip(
        "set",
        "talk",
        str(videos.write(folder / "talk.mp4", man[:72], rate=30, sound=tone)),
    )
    made, root = cut(clip), folder / "dataset"
    assert len(made.samples) == 2
    commit(made, root)
    return SimpleNamespace(clip=clip, cut=made, root=root)


def commit(made, root, share=None):
    make_folder(root)
    decisions = [replace(made.decisions[0], analysis=made.analysis), *made.decisions[1:]]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("ray.get", lambda value: value)
        run.write_block.target(str(root), 0, decisions, made.samples, "run", lean().storage, add_tokens=share)
    record_of(1, fingerprints=made.fingerprints, shards=(read_layer_file(root, 0),)).save(root)


@pytest.fixture(scope="module")
def sharing(first, tmp_path_factory):
    """The first build again, with one face per shot."""
    made, root = cut(first.clip, "face.per=shot"), tmp_path_factory.mktemp("sharing") / "dataset"
    commit(made, root, partial(iter_samples_with_tokens, config=lean(), planned=None))
    return SimpleNamespace(cut=made, root=root, keys=[each.clip.clip_id for each in made.decisions])


def test_a_source_that_was_decided_again_lends_its_analysis_but_not_to_other_bytes(first, tmp_path):
    again = cut(replace(first.clip, revision=1), reuse=first.root)
    commit(again, root := tmp_path / "dataset")
    record = DatasetRecord.load(root)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DatasetRecord, "load", lambda _: record.model_copy(update={"revisions": (None,)}))
        anew = cut(first.clip, reuse=root)
        tables, told = ReusableAnalysis.from_datasets(root).find(first.clip, "1:00000000")
    assert anew.content == first.cut.content
    assert again.calls["encoded"] == anew.calls["encoded"] == 0
    assert (tables, told.changed) == ({}, True)


def test_without_a_checksum_in_the_ledger_the_analysis_tells_another_file(first, tmp_path):
    row, file = read_ledger(first.root).to_pylist()[1], tmp_path / "talk.mp4"
    (source,) = SourceFinder(first.root).find([row | {"file_checksum": None, "path": str(file)}], [0])
    file.write_bytes(Path(first.clip.path).read_bytes())
    with source.open() as probed:
        assert len(probed.pts_s) == 72
    file.write_bytes(file.read_bytes() + bytes(8))
    with pytest.raises(VideoError, match="checksum differs"), source.open():
        pass


def test_the_samples_of_a_shot_store_the_tokens_of_the_first(first, sharing):
    with tarfile.open(tar_path(sharing.root, 0)) as tar:
        stored = {member.name: tar.extractfile(member).read() for member in tar}
    (lender, borrower), own = sharing.keys, first.cut.samples
    assert sharing.cut.calls["tokens"] == 1
    assert stored[f"{borrower}.face_tokens.npy"] == own[0]["face_tokens.npy"] != own[1]["face_tokens.npy"]
    assert json.loads(stored[f"{borrower}.meta.json"]) == json.loads(own[1]["meta.json"]) | {"face_tokens_from": lender}
    assert stored[f"{borrower}.face.jpg"] == own[1]["face.jpg"]
    assert {name: stored[f"{lender}.{name}"] for name in own[0]} == own[0]


def test_the_next_sample_lends_its_tokens_if_the_first_has_failed(first, sharing):
    found = dict(iter_samples_with_tokens(["second", "third"], lambda _: sharing.cut.samples[1], lean(), None))
    assert found["second"] == first.cut.samples[1]
    assert found["third"]["face_tokens.npy"] == found["second"]["face_tokens.npy"]
    assert json.loads(found["third"]["meta.json"])["face_tokens_from"] == "second"


@pytest.mark.parametrize(("openings", "borrows"), [((0.05, 0.3), False), ((0.3, 0.05), True), ((0.05, 0.05), True)])
def test_open_eyes_never_borrow_the_tokens_of_shut_ones(first, monkeypatch, openings, borrows):
    measured = iter(openings)
    monkeypatch.setattr(drafts, "measure_eye_opening", lambda *_: np.full(49, next(measured)))
    made = cut(first.clip, "face.per=shot", reuse=first.root)
    metas = [json.loads(each["meta.json"]) for each in made.samples]
    assert ["face_tokens_from" in meta for meta in metas] == [False, borrows]

    orphans = {
        key: sample | {"meta.json": json.dumps(meta | {"face_tokens_from": "failed"}).encode()}
        for key, sample, meta in zip("ab", made.samples, metas, strict=True)
    }
    found = dict(iter_samples_with_tokens("ab", orphans.get, lean(), None))
    assert (found["a"]["face_tokens.npy"] == found["b"]["face_tokens.npy"]) == borrows


def test_face_and_reference_are_from_the_only_open_frame_also_after_a_build_that_chose_others(first):
    config = load_lean(None, SETTINGS)
    face = workers.FaceWork(
        config, earlier=ReusableAnalysis.from_datasets(first.root).for_build(first.cut.fingerprints)
    )
    decision, draft = face.decide(first.clip)[0]
    was = json.loads(first.cut.samples[0]["meta.json"])
    frame = min({0, 1, 2} - {was["face_frame"], was["reference_frame"]})
    opening = np.where(np.arange(49) == frame, 0.3, 0.05)
    points = quantise(make_eyes(opening, opening, was["source_wh"]))
    draft.fields["landmarks.u16.npy"] = encode_field("landmarks.u16.npy", points)

    _, fields = workers.FlowWork(config, reusing=True).finish(decision, draft)

    meta = json.loads(fields["meta.json"])
    assert (meta["face_frame"], meta["reference_frame"], meta["eyes_open"]) == (frame, frame, True)
    assert fields["reference.jpg"] != first.cut.samples[0]["reference.jpg"]


def test_borrowed_tokens_are_never_taken_for_the_samples_own(first, sharing):
    again = cut(first.clip, reuse=sharing.root)
    assert (again.samples, again.calls) == (first.cut.samples, {"tokens": 1})
    ((_, samples),) = iter_stored_samples(sharing.root, DatasetRecord.load(sharing.root), [0])
    for_measures = [StoredWindow(sharing.root, each).face_tokens(PatchTokens.fingerprint) for each in samples]
    assert [each is None for each in for_measures] == [False, True]


def test_unchanged_windows_need_no_decoder_no_encoder_and_no_network(first):
    again = cut(first.clip, reuse=first.root)

    assert again.content == first.cut.content
    assert not again.calls
    assert [first.cut.calls[name] for name in ("encoded", "flow", "tokens")] == [2, 2, 2]
    assert [each.reuse.video for each in again.decisions] == [True, True]


@pytest.mark.parametrize(
    ("setting", "calls"),
    [
        ("sample_video.crf=20", {"passes": 1, "encoded": 2, "loaded": 1, "flow": 2, "tokens": 2}),
        ("flow.iterations=3", {"loaded": 1, "flow": 2}),
    ],
)
def test_what_a_setting_changes_is_made_again_as_in_a_fresh_build(first, setting, calls):
    again = cut(first.clip, setting, reuse=first.root)

    assert again.calls == calls
    assert again.content == cut(first.clip, setting).content
    assert again.samples != first.cut.samples


@pytest.mark.parametrize(
    ("name", "changed"),
    [
        ("get_audio_delay_ms", lambda *_: 120.0),
        ("_sample_crop", lambda window: replace(window.crop, y=abs(window.crop.y - 2))),
    ],
)
def test_another_audio_shift_or_crop_gives_another_video(first, monkeypatch, name, changed):
    monkeypatch.setattr(drafts, name, changed)

    again = cut(first.clip, "flow.model=none", reuse=first.root)

    assert again.calls["encoded"] == 2
    assert again.samples[1]["video.mp4"] != first.cut.samples[1]["video.mp4"]


def test_nothing_is_taken_for_a_source_with_other_bytes(first, tmp_path):
    source = shutil.copy(first.clip.path, tmp_path / "talk.mp4")
    with source.open("ab") as file:
        file.write(b"\0\0\0\x08free")

    again = cut(replace(first.clip, path=str(source)), "flow.model=none", reuse=first.root)

    assert again.decisions[0].reuse.changed
    assert (again.calls["encoded"], again.calls["tokens"]) == (2, 2)


@pytest.mark.parametrize(
    ("field", "calls"),
    [
        ("video.mp4", {"passes": 1, "encoded": 1, "loaded": 1, "flow": 1, "tokens": 1}),
        ("meta.json", {"loaded": 1, "flow": 1, "tokens": 1}),
        ("flow_pairs.npy", {"loaded": 1, "flow": 1}),
        ("face_tokens.npy", {"tokens": 1}),
        ("reference.jpg", {}),
    ],
)
def test_a_damaged_field_is_made_again(first, tmp_path, field, calls):
    root = shutil.copytree(first.root, tmp_path / "dataset")
    entry = read_index(index_path(root, 0)).entry(first.clip.clip_id, field)
    data = bytearray(tar_path(root, 0).read_bytes())
    data[entry.offset + entry.nbytes // 2] ^= 1
    tar_path(root, 0).write_bytes(data)

    again = cut(first.clip, reuse=root)

    assert again.calls == calls
    assert again.content == first.cut.content


@pytest.mark.parametrize(
    "lose", [lambda root: tar_path(root, 0).unlink(), lambda root: index_path(root, 0).write_text("")]
)
def test_a_lost_shard_gives_no_fields(first, tmp_path, lose):
    root = shutil.copytree(first.root, tmp_path / "dataset")
    clip_id, storage = first.clip.clip_id, lean().storage
    assert ReusableAnalysis.from_datasets(root).read_reusable_fields(clip_id, storage, clip_id).keys() == {
        "video.mp4",
        "meta.json",
        "landmarks.u16.npy",
    }

    lose(root)

    assert ReusableAnalysis.from_datasets(root).read_reusable_fields(clip_id, storage, clip_id) == {}


def test_a_window_that_gets_another_id_keeps_its_flow_but_has_the_frames_of_that_id(first):
    config = load_lean(None, SETTINGS)
    face = workers.FaceWork(
        config, earlier=ReusableAnalysis.from_datasets(first.root).for_build(first.cut.fingerprints)
    )
    decision, draft = face.decide(first.clip)[1]
    draft = replace(draft, meta=draft.meta | {"clip_id": "0" * 16})
    flow = workers.FlowWork(config, reusing=True)
    CALLS.clear()

    _, fields = flow.finish(decision, draft)

    assert CALLS == {"tokens": 1}
    assert fields["face.jpg"] != first.cut.samples[1]["face.jpg"]
    assert fields == flow.finish(decision, replace(draft, reusable_fields={}))[1]


def test_a_network_that_cannot_be_loaded_later_stops_the_run_and_costs_no_sample(first, monkeypatch):
    def refuse(_):
        raise UserError("flow.device: there is no GPU")

    monkeypatch.setattr(finish, "_estimator", refuse)
    (decision, _) = cut(first.clip, "flow.iterations=3", reuse=first.root).decisions
    runner = object.__new__(run.Runner)
    runner.watch = SimpleNamespace(spent=lambda _: None)

    with pytest.raises(UserError, match=r"flow workers cannot start: flow\.device: there is no GPU"):
        runner.decided(first.clip, decision)


def test_hand_searches_of_new_windows_share_one_decoding_pass(first):
    again = cut(first.clip, "occlusion.hands=true", "flow.model=none", reuse=first.root)

    assert all("hand_share" in each.statistics for each in again.decisions)
    assert again.calls == {"passes": 1}


DECOMB = "video.decomb=true", "edits.find=true"


def test_a_clean_source_is_reused_when_combs_are_looked_for(first, tmp_path):
    second = cut(first.clip, "video.decomb=true", reuse=first.root)
    assert [each["video.mp4"] for each in second.samples] == [each["video.mp4"] for each in first.cut.samples]
    assert not second.calls["encoded"]
    commit(second, tmp_path / "second")
    assert not cut(first.clip, "video.decomb=true", reuse=tmp_path / "second").calls["passes"]


def test_reuse_brings_no_combs_back(man, tmp_path):
    woven = combs.weave(man[::2], combs.pair_fields("telecine", 32))
    clip = Clip("set", "talk", str(videos.write(tmp_path / "talk.mp4", woven, rate=30)))
    combed, fresh = cut(clip, DECOMB[1]), cut(clip, *DECOMB)
    assert fresh.decisions[0].statistics["combed_share"] == pytest.approx(0.4)
    assert fresh.samples != combed.samples
    for name, earlier, encoded in ("combed", combed, len(fresh.samples)), ("fresh", fresh, 0):
        commit(earlier, tmp_path / name)
        again = cut(clip, *DECOMB, reuse=tmp_path / name)
        assert (again.content, again.calls["encoded"]) == (fresh.content, encoded)
    assert cut(clip, DECOMB[1], reuse=tmp_path / "fresh").content == combed.content
