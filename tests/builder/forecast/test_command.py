"""What ``build --plan`` says of time and storage."""

import re
from dataclasses import replace
from unittest import mock

import pytest
import ray

from faceloom.builder import setup as _setup
from faceloom.builder.forecast.footage import estimate_remaining_footage
from faceloom.builder.forecast.pixel_rate import read_pixel_rate
from faceloom.builder.recipe import BuildRecipe
from faceloom.builder.sources.listing import list_footage
from faceloom.curation.manifest.clips import Clip, write_manifest
from faceloom.curation.preflight import prepare, prepare_plan
from faceloom.errors import UserError
from faceloom.host import installation, machine
from faceloom.storage.location import location
from tests import videos
from tests.builder.forecast.made_up_costs import COSTS
from tests.lean import load_lean

NODE = "cores=128,gib=1000,gpus=8,gpu=A800"
SMALL, LARGE = 64 * 48 * 10, 128 * 96 * 5


@pytest.fixture(scope="module")
def footage(tmp_path_factory):
    """6 s with few pixels, and 2 s with more."""
    folder = tmp_path_factory.mktemp("footage")
    videos.write(folder / "a.mp4", [videos.numbered(at % 30) for at in range(60)], rate=10)
    videos.write(folder / "b.mp4", [videos.numbered(at, 96, 128) for at in range(10)], rate=5)
    return folder


@pytest.fixture
def plan(run, footage, tmp_path, monkeypatch):
    monkeypatch.setattr("faceloom.builder.forecast.display.MEASURED_COSTS", COSTS)
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.setattr(ray, "init", lambda **_: pytest.fail("Ray was started"))
    monkeypatch.setattr("faceloom.runtime.executor.LocalActor.__init__", lambda *_: pytest.fail("a worker was started"))

    def printed(*options, of=footage):
        code, told, errors = run("build", of, "--out", tmp_path / "out", "--plan", *options)
        assert code == 0, errors
        return told

    return printed


def row(told, name):
    return re.search(rf"^  {name}: +(.*)", told, re.MULTILINE)[1]


def test_a_described_machine_gets_the_plan_that_it_would_make_itself(plan, monkeypatch):
    monkeypatch.setattr(installation, "_read_torch_cuda_version", lambda: None)
    from_afar = plan("--machine", NODE, "--hours", 1000)
    monkeypatch.setattr(installation, "_read_torch_cuda_version", lambda: "12.8")
    monkeypatch.setattr(
        "faceloom.runtime.nodes.predicted_resources.predict_node_resources",
        lambda _: [{"CPU": 128.0, "GPU": 8.0, "memory": 700.0 * 2**30}],
    )
    monkeypatch.setattr(machine, "gpus", lambda: [machine.Gpu("NVIDIA A800-SXM4-80GB", 81920, 81000, "580.1")] * 8)
    assert plan("--hours", 1000) == from_afar
    assert "from a cost model" in from_afar
    assert row(from_afar, "footage").startswith("1,000.0 h")
    assert row(from_afar, "storage").endswith(" TB")
    assert not row(from_afar, "bottleneck").startswith("GPUs")


@pytest.fixture
def _without_models(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("FACELOOM_MODELS", str(tmp_path / "models"))


@pytest.mark.usefixtures("_without_models")
def test_the_papers_recipe_is_forecast_without_weights_and_refused_only_by_the_run(plan, run, footage, tmp_path):
    manifests = [tmp_path / "a.parquet", tmp_path / "b.parquet"]
    for manifest in manifests:
        write_manifest([Clip(manifest.stem, "one", str(footage / f"{manifest.stem}.mp4"))], manifest)
    options = ("--config", "skyreels_a1", "--set", "people.model=sface")
    code, told, errors = run(
        "build", *manifests, "--out", tmp_path / "out", "--plan", *options, "--hours", 9, "--machine", NODE
    )
    assert code == 0, errors
    assert row(told, "footage").startswith("9.0 h")
    forecast, smirk, sface = told.split("\nmissing: ")
    assert all(words in smirk for words in ("FLAME", "SMIRK", str(tmp_path / "models")))
    assert sface.startswith("people.model")
    assert "google/siglip" in forecast
    assert not [path for path in (tmp_path / "cache").rglob("*") if path.is_file()]
    assert "missing" not in plan("--config", "skyreels_a1_mediapipe")
    for more in ((), ("--plan", "--sample", 2)):
        code, _, errors = run(
            "build", footage, "--out", tmp_path / "out", *options[:2], "--set", "face.encoder=none", *more
        )
        assert code == 2
        assert "landmarks.backend needs files that you must supply" in errors


@pytest.mark.usefixtures("_without_models")
def test_a_begun_build_is_planned_without_its_weights_but_not_with_other_settings(footage, tmp_path):
    list_footage(footage, manifest := tmp_path / "m.parquet")
    smirk = "landmarks.backend=smirk"
    config = load_lean(None, [smirk])
    with mock.patch("faceloom.curation.planning.fingerprints.load_smirk", return_value=mock.Mock(fingerprint="a")):
        (record := prepare(config, manifest, tmp_path / "out").record).save(tmp_path / "out")
    shown = prepare_plan(config, manifest, tmp_path / "out", is_shown=True)
    assert (shown.record, len(shown.missing_models)) == (record, 1)
    with pytest.raises(UserError, match=r"window\.most"):
        prepare_plan(load_lean(None, [smirk, "window.most=1"]), manifest, tmp_path / "out", is_shown=True)


def test_the_users_settings_count(plan):
    told = plan("--machine", NODE, "--hours", 1000, "--set", "flow.scale=1", "--set", "flow.dtype=fp32")
    assert row(told, "bottleneck").startswith("GPUs")


def test_an_export_counts_and_what_does_not_is_named(plan, monkeypatch):
    monkeypatch.setattr("cv2.__version__", "5.0.0")  # for text.look; a plan runs no network
    told = plan("--machine", NODE, "--for", "ltx2", "--set", "text.look=true", "--max-per-source", "1min")
    assert re.search(r"Workers: .* \d+ for measures on GPUs", told)
    assert "export" in row(told, "breakdown")
    assert "export" in row(told, "storage")
    assert row(told, "excludes").startswith("text detection; the savings from --max-per-source; model downloads")


def test_clips_that_were_not_read_count_like_the_others(plan, monkeypatch):
    monkeypatch.setattr(_setup, "_PLANNED_FILES", 1)
    assert re.fullmatch(r"12 s, .*assumed for 1 video", row(plan(), "footage"))


def test_footage_that_cannot_be_read_has_no_forecast(plan, tmp_path):
    (broken := tmp_path / "broken.mp4").write_bytes(b"no video")
    assert "no forecast: the lengths of the remaining videos are unknown" in plan(of=broken)
    assert read_pixel_rate(str(broken)) is None


@pytest.mark.parametrize("piece_s", [60, 0])
def test_videos_count_by_their_length_until_they_are_decided(footage, tmp_path, piece_s):
    list_footage(footage, tmp_path / "m.parquet")
    config = BuildRecipe(overrides=[f"video.piece_s={piece_s}", "run.block_clips=1"]).make_config()
    whole = prepare(config, tmp_path / "m.parquet", tmp_path / "out")
    for done, expected in (((), (8, 6, (3 * SMALL + LARGE) / 4)), ((0,), (2, 2, LARGE))):
        left = estimate_remaining_footage(replace(whole, done=frozenset(done)))
        assert (left.seconds, left.longest_s, left.pixels_per_s) == pytest.approx(expected)
    assert estimate_remaining_footage(replace(whole, done=frozenset({0, 1}))) is None


def test_remote_storage_counts_and_a_plan_stores_nothing(plan, footage, s3, monkeypatch):
    monkeypatch.setattr("faceloom.curation.planning.lengths._STORED_EVERY_S", 0)
    location("s3://footage/in/a.mp4").write_bytes((footage / "a.mp4").read_bytes())
    told = plan("--out", "s3://footage/out", "--machine", f"{NODE},nodes=16", "--hours", 10_000, of="s3://footage/in")
    assert all(part in row(told, "breakdown") for part in ("listing", "lengths", "final steps"))
    assert "writers" in row(told, "busy")
    assert row(told, "assumed").endswith("of footage to download")
    assert not s3.objects("out")


def test_the_size_of_a_remote_video(footage, s3):
    location("s3://footage/a.mp4").write_bytes((footage / "a.mp4").read_bytes())
    assert (read_pixel_rate("s3://footage/a.mp4"), read_pixel_rate("s3://footage/gone.mp4")) == (SMALL, None)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ("--machine cores=8", "requires --plan"),
        ("--plan --sample 5 --hours 3", "cannot be combined with --sample"),
        ("--plan --machine cores=8 --address local", "only one"),
        ("--plan --hours nan", "a number from"),
        ("--plan --machine gpus=8", "cores per node"),
        ("--plan --machine cores=0", "cores must be a whole number from 1"),
        ("--plan --machine cores=8,gib=1TB", "gib must be a whole number"),
        ("--plan --machine cores=8,cores=9", "appears twice"),
        ("--plan --machine cpus=8", "unknown key 'cpus'; the keys are cores"),
        ("--plan --machine cores=8,gpu=8*A800", "gpu must be one of A800"),
    ],
)
def test_refusals(run, footage, tmp_path, options, cause):
    code, _, errors = run("build", footage, "--out", tmp_path / "out", *options.split())
    assert code
    assert cause in errors
    assert not (tmp_path / "out").exists()


def hours_of(told):
    return float(re.match(r"([\d.,]+) h,", row(told, "time"))[1].replace(",", ""))


def test_the_advice_for_busy_flow_workers_shortens_the_build(plan):
    options = ["--machine", "cores=192,gib=1500,gpus=8,gpu=H100", "--hours", 1000, "--set", "run.flow.gpus=1"]
    before = plan(*options)
    assert row(before, "bottleneck").startswith("flow workers")
    after = plan(*options, "--set", re.search(r"--set (\S+),", row(before, "bottleneck"))[1])
    assert hours_of(after) < 0.6 * hours_of(before)
    assert "warning" not in before + after


def test_workers_without_a_gpu_are_named_and_not_counted(plan):
    options = ["--machine", "cores=192,gib=1500,gpus=8,gpu=H100", "--hours", 1000, "--set", "run.flow.gpus=1"]
    fitting, surplus = (plan(*options, "--set", f"run.flow.workers={workers}") for workers in (8, 32))
    assert "warning" not in fitting
    assert re.search(r"warning: only 8 of the 32 flow workers .* 1 GPU .* has 8\..* run\.flow\.gpus", surplus)
    assert hours_of(surplus) == hours_of(fitting)


def test_workers_without_a_core_are_named(plan):
    told = plan("--machine", "cores=8", "--for", "musubi", "--set", "run.face.workers=64", "--set", "run.face.cpus=1")
    assert re.search(r"warning: only 8 of the 64 face workers .* run\.face\.cpus", told)


def test_no_more_workers_are_advised_than_a_gpu_has_memory_for(plan):
    told = plan("--machine", "cores=192,gib=1500,gpus=8,gpu=T4", "--hours", 1000, "--set", "flow.scale=0.1")
    assert row(told, "bottleneck").startswith("flow workers; more GPUs")


def test_the_yield_is_stated_beside_a_low_one(plan):
    told = plan("--machine", NODE, "--hours", 1000)
    samples = int(row(told, "samples").replace(",", ""))
    percent = int(re.search(r"(\d+) %", row(told, "yield"))[1])
    low_samples = int(re.search(r"only 1 %.*: ([\d,]+) samples", row(told, "low yield"))[1].replace(",", ""))
    assert percent == pytest.approx(100 * samples * 49 / 12 / 3.6e6, rel=0.03)
    assert low_samples == pytest.approx(samples / percent, rel=0.05)
    assert row(told, "low yield").endswith("face workers")
