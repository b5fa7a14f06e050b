"""The commands of "Reproduce the paper" lead from imitations of the five corpora to the scores of Table 1.

They are run as they stand, but for ``/shared``, the address, ``SMALLER`` and ``CHEAP``. Downloads are made-up weights.
"""

import json
import re
import shlex
import shutil
from contextlib import contextmanager, nullcontext
from pathlib import Path

import numpy as np
import pytest
from ray.cluster_utils import Cluster

from faceloom.shards.reader import ShardedDataset
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from faceloom.weights.models import model_path, user_files
from tests import onnx_file, videos
from tests.clusters import add_node
from tests.demo_man import Variation
from tests.e2e.command import CHEAP_SETTINGS, SMALL_FACES, faceloom, shared_cluster
from tests.e2e.takedown_traces import sets
from tests.ingest.corpora import corpus_files
from tests.ingest.corpora.trees import make
from tests.training import downloads

pytestmark = pytest.mark.e2e

PAGE = (Path(__file__).parents[2] / "docs/guides/reproducing.md").read_text("utf-8")
LINES = "".join(re.findall(r"```bash\n(.*?)```", PAGE, re.DOTALL)).replace("\\\n", " ").splitlines()
CORPORA = {"hdtf", "dfew", "ravdess", "panda70m", "nersemble"}
SMALLER = {
    "--workers 32": "--workers 1",
    "parallel.replicas=4": "parallel.replicas=1",
    "batch.gpus=1": "batch.gpus=0",
    "--hold-out-people 0.02": "--hold-out-people 0.4",
    # Even a narrow VAE takes half a minute for a sample, and a transformer would get 18 000 tokens.
    "codec.vae_model=/shared/CogVideoX-5b-I2V": "codec.codec=pixels",
    "model.init=/shared/CogVideoX-5b-I2V": "model.init=scratch",
}
CHEAP = {
    "build": (*CHEAP_SETTINGS, *SMALL_FACES, "flow.every=4", "run.block_clips=5"),
    "encode": ("run.gpus=0", "run.workers=1"),
    "train": (
        *(f"model.scratch.{size}" for size in ("num_layers=1", "num_attention_heads=1", "face_tokens=9")),
        *(f"stages.{stage}.steps=1" for stage in ("motion", "identity", "joint")),
        *("dtype=fp32", "data.shrink=15", "batch.size=1", "metrics.every=1", "metrics.tensorboard=false"),
        *("validation.samples=1", "validation.timesteps=[900]", "validation.videos=0", "validation.video_steps=1"),
    ),
    "animate": ("steps=1", "batch.workers=1", "video.preset=ultrafast"),
    "evaluate": ("workers=1", "similarity_frames=2", "shown_videos=0"),
}


def write_corpora(shared):
    """One clip in each corpus, of three people, and a portrait and a driving video from outside them."""
    car = [Variation(start_s, start_s + 1.3, 0.75).encoded() for start_s in (0.0, 1.3, 2.6)]
    source = probe(str(model_path("demo/woman.mp4", "test")))
    woman = list(FrameReader(source).frames(range(0, 60, 2)))
    for folder in ("portraits", "driving"):
        (shared / folder).mkdir()
    shutil.copy(model_path("demo/astronaut.png", "test"), shared / "portraits/a.png")
    videos.write(shared / "driving/a.mp4", woman[:9], rate=12)
    (shared / "pairs.csv").write_text("name,portrait,driving\na,portraits/a.png,driving/a.mp4\n")

    hdtf = {"HDTF_dataset/RD_annotion_time.txt": "Radio11.mp4 00:30-00:32\n", "RD_Radio11_000.mp4": car[0]}
    make(shared / "HDTF", hdtf)
    man = model_path("demo/man.mp4", "test").read_bytes()
    make(shared / "DFEW", corpus_files.split("train", 1, {1: 1}) | {"Clip/original/00001.mp4": man})
    (shared / "RAVDESS/Actor_02").mkdir(parents=True)
    videos.write(shared / "RAVDESS/Actor_02/01-01-03-01-01-01-02.mp4", woman, rate=12)
    panda = corpus_files.table(corpus_files.row("v0", 1)) | corpus_files.clip_files((0, 0))
    make(shared / "Panda-70M", panda | {corpus_files.file(0, 0): car[1]})
    (frontal,) = corpus_files.videos("017", "FREE", corpus_files.FRONTAL)
    rig = corpus_files.calibration({corpus_files.FRONTAL: (0.0, 0.0)})
    make(shared / "NeRSemble", {"017/calibration/camera_params.json": rig, frontal: car[2]})


def write_release(folder):
    """SMIRK and FLAME, and two networks of Table 1: patch means for ArcFace, and a detector that sees one fixed face."""
    folder = downloads.save_extra_models(folder / "extra_models")
    (folder / "identity").mkdir()
    onnx_file.write_patch_means(folder / user_files()["arcface"].file)
    outputs = [np.zeros((2 * cells**2, values)) for cells in (40, 20, 10) for values in (1, 4, 10)]
    scores, boxes, points = outputs[-3:]
    anchor = 2 * (3 * 10 + 5)  # at x = 160 and y = 96 px; the rest counts in strides of 32 px
    scores[anchor] = 1
    boxes[anchor] = 1.5
    points[anchor] = (-0.6, -0.5, 0.6, -0.5, 0, 0.1, -0.5, 0.8, 0.5, 0.8)
    onnx_file.write_constants(folder / user_files()["scrfd"].file, 320, outputs)


DOWNLOADS = {
    "zai-org/CogVideoX-5b-I2V": Path.mkdir,  # see SMALLER
    "google/siglip-so400m-patch14-384": downloads.save_siglip,
    "Skywork/SkyReels-A1": write_release,
}


@contextmanager
def a800s():
    """The address of a cluster with 32 made-up GPUs."""
    cluster = Cluster()
    idle = {"prestart_worker_first_driver": False, "enable_worker_prestart": False}
    add_node(cluster, 32, num_gpus=32, resources={"accelerator_type:A800": 1}, _system_config=idle)
    try:
        yield cluster.address
    finally:
        cluster.shutdown()


def run_at(address, words, variables):
    """Run ``faceloom`` on the cluster at ``address``, or on that of all tests."""
    cluster = shared_cluster(address)
    words = [cluster["RAY_ADDRESS"] if word == "HEAD:6379" else word for word in words]
    return faceloom(*words, environment=cluster | variables).stdout


def run_line(line, shared, variables):
    """Run a line of the page, as a shell with these ``variables`` would, and return what it printed."""
    is_plan = "--plan" in line
    for large, small in () if is_plan else SMALLER.items():
        line = line.replace(large, small)
    program, *words = (word.replace("/shared", str(shared)) for word in shlex.split(line))
    if program == "export":
        variables.update([words[0].split("=")])
        return ""
    if program == "hf":
        DOWNLOADS[words[1]](Path(words[-1]))
        return ""
    assert program == "faceloom"
    words = [each for word in words for each in (sorted(shared.glob(Path(word).name)) if "*" in word else [word])]
    if is_plan:
        with a800s() if "--address" in words else nullcontext() as address:
            return run_at(address, words, {"FACELOOM_MODELS": str(shared / "none")})
    cheap = CHEAP.get(words[0], ())
    if words[0] == "evaluate" and "--checkpoint" in words:
        cheap += tuple(f"animate.{setting}" for setting in CHEAP["animate"])
    return run_at(None, [*words, *sets(*cheap)], variables)


def read_metas(dataset):
    samples = ShardedDataset(dataset, ["meta.json"], leave_out=False)
    return [samples.read_file(number, "meta.json") for number in range(len(samples))]


def check_results(shared, plans):
    assert "samples:" in plans["build"]
    assert "generic_model.pkl" in plans["build"].partition("missing:")[2]
    assert "on 32 GPUs" in plans["encode"]
    assert re.search("^missing: .*CogVideoX-5b-I2V", plans["encode"], re.MULTILINE)
    assert re.search(r"\[train\]\(#train\) \| (.*?) \|", PAGE)[1] in plans["train"]

    trained = read_metas(shared / "training")
    held_out = read_metas(shared / "training-held-out")
    assert sorted(meta["dataset"] for meta in trained + held_out) == sorted(CORPORA)
    assert {meta["landmark_backend"] for meta in trained} == {"smirk"}
    reports = [json.loads(line) for line in (shared / "run/metrics.jsonl").read_text().splitlines()]
    assert [report["stage"] for report in reports if "loss" in report] == ["motion", "identity", "joint"]

    table_1 = set(re.findall(r"`(legacy_\w+)`", PAGE))
    assert len(table_1) == 5
    for folder, pairs in (("scores", len(held_out)), ("table1", 1)):
        summary = json.loads((shared / folder / "summary.json").read_text())
        assert (summary["videos"], summary["failed"]) == (pairs, [])
        assert table_1 <= summary["metrics"].keys()
        assert 0 <= summary["metrics"]["legacy_facesim_arc"]["mean"] <= 1
        assert summary["metrics"]["legacy_expression"]["coverage"] == 1
        assert summary["metrics"].get("truth_mae", {}).get("mean") is None  # another person drives


def test_the_page_leads_from_the_five_corpora_to_table_1(tmp_path):
    write_corpora(tmp_path)
    variables, plans = {}, {}
    for line in LINES:
        printed = run_line(line, tmp_path, variables)
        if "--plan" in line:
            plans[line.split()[1]] = printed
    check_results(tmp_path, plans)
