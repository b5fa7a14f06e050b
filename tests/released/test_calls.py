"""Calls as programs made them with ab3663c, and what comes of them."""

import logging
import pickle
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from curation.candidates import candidates
from curation.census import clear_of_others
from curation.face_stage import FaceTools, Findings, Trace, examine
from curation.outcome import Kept, Rejected
from curation.sources import Clip
from curation.stages import StageClock
from curation.track import Track
from curation.video import Probe
from faceloom.blocks import Job
from faceloom.engine import Engine, Loss
from faceloom.pool import Verdict
from faceloom.watch import Watch
from safetensors.numpy import save_file
from training.encoder import Encoded, Failure

from animation.checkpoint import Found
from animation.results import Outcome
from curation import demo
from curation.config import CurationConfig, PoolConfig
from curation.ledger import Decision
from curation.preflight import Plan
from curation.rules import RULES, Rule
from curation.workers import FaceStage
from faceloom.config import load
from tests import fetched
from training.export import Export


def test_arguments_and_attributes_have_their_former_names():
    rule = Rule(name="mine", stage="window", value=RULES[0].value, threshold=RULES[0].threshold)
    assert (rule.stage, rule.scope, replace(rule, stage="probe").scope) == ("window", "window", "probe")
    assert pickle.loads(pickle.dumps(Loss(stage="flow", times=2, error="E"))).stage == "flow"  # noqa: S301
    job = Job(None, None, stage=1)
    job.stage += 1
    assert job.pool == 2
    engine = Engine(None, stages=["a"], blocks=iter(()), item_mib=1, held_mib=1, where="", progress=None, report=print)
    assert engine._specs == ["a"]
    pool = PoolConfig(deadline_s=1, memory_mib=2, recycle_mib=1, resources={"node": 1})
    assert pool.needs == {"CPU": 0.5, "node": 1}
    with (clock := StageClock()).stage("crop"):
        assert clock.current == "crop"


def test_failures_are_given_in_parts(caplog, tmp_path):
    assert Verdict.failed("flow", "E", "why", suspicious=True, worn=True) == Verdict(
        "failed: E", False, "flow (E: why)", True
    )
    assert Verdict.failed("flow", "E", "why", suspicious=False).suspicion is None
    Watch("curate", tmp_path, tmp_path, print).failed("id", "a.mp4", "flow", "E", "why", trace="where", grave=True)
    assert (caplog.records[-1].levelno, caplog.records[-1].traceback) == (logging.WARNING, "where")
    failure = Failure("flow", "E", "why", of_sample=True)
    for encoded in (Encoded("id", failure, "where"), Encoded("id", failure, traceback="where")):
        assert (encoded.traceback, encoded.failure.of_sample, encoded.worn) == ("where", True, False)
    outcome = Outcome(None, None, failure, 1.0, True, "where")
    assert (outcome.suspicious, outcome.traceback) == (True, "where")


def test_fields_that_were_added_do_not_take_the_place_of_others(tmp_path):
    decision = Decision(None, Kept(), {}, None, {}, {}, None, 0, True, 3, "where")
    assert (decision.worn, decision.retries, decision.traceback, decision.leap_marks) == (True, 3, "where", None)
    assert Decision(None, Kept(), {}, None, {}, {}, None, 0, [1.0]).leap_marks == [1.0]
    assert Findings({}, "av", Rejected("yaw", 2, 1)).rejected.rule == "yaw"
    assert Export(Path(), 1, 2, 3, ("note",), "ok").notes == ("note",)
    assert Plan(None, None, Path(), None, False, None, frozenset({1})).done == {1}
    assert not Probe("a", 2, 2, 0, np.zeros(1), "h264", "yuv420p", False, True, decord_exact=True).mirrored
    (tmp_path / "transformer").mkdir()
    weights = {"patch_embed.proj.weight": np.zeros((2, 48, 2, 2), np.float32)}
    save_file(weights, tmp_path / "transformer/diffusion_pytorch_model.safetensors")
    assert Found(tmp_path, None, tmp_path, None, None, {}).parameters == 384


def test_a_wrong_call_gets_the_error_of_todays_function():
    with pytest.raises(TypeError, match=r"Verdict\.failed\(\) missing 1 required positional argument: 'failure'"):
        Verdict.failed()


def test_the_steps_of_a_clip_give_what_they_give_today(task_file):
    config = load(CurationConfig, "demo", ["occlusion.hands=false"])
    clip = Clip("test", "man", str(fetched.model("demo/carphone_pristine.mp4")))
    tools, findings, trace = FaceTools.load(task_file, config), Findings({}), Trace()
    examine(clip, tools, config, findings, StageClock(), trace=trace)
    names = ("record", "metric", "starts", "change", "sharpness", "skin", "forehead", "embeddings", "cuts", "dissolves")
    track = Track(*(getattr(trace.followed.track, name) for name in names), leaps=0)
    assert track.metric.shape == (49, 478, 3)
    np.testing.assert_allclose(track.rigid, trace.followed.track.rigid, atol=1e-5)
    clear, statistics = clear_of_others(looks=trace.census, times_s=trace.sampling.times_s, config=config), {}
    (window,) = candidates(track, clear, trace.census, trace.sampling, clip, tools.canonical, config, statistics)
    assert (window.crop, statistics["track_run_s"]) == (trace.window.crop, findings.statistics["track_run_s"])
    (decided,), _ = FaceStage(config).decide_apart(replace(clip, t1_s=1.0))
    assert decided.outcome.rule == "too_short"


def test_the_demo_says_what_was_unexpected(tmp_path, monkeypatch):
    rows = [
        {"source_key": clip.name, "of_clip": None, "outcome": clip.outcome, "rule": clip.because, "error": None}
        for clip in demo.DEMO
    ]
    assert demo.unexpected(rows[1:]) == ["woman.mp4: expected kept, was not decided"]
    written = demo.demo_clips(tmp_path)[-1]
    assert (demo.DEMO[-1].make(), demo.DEMO[-1].licence) == (Path(written.path).read_bytes(), written.licence)
    monkeypatch.setattr(demo, "_is_outdated", lambda *_: False)
    assert demo.landmark_videos(tmp_path, tmp_path / "out") == [
        tmp_path / "out/woman.mp4",
        tmp_path / "out/astronaut.mp4",
    ]
