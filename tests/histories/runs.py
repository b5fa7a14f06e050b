"""Real training runs of one step, in this process. All samples get the same latents, and validation only copies videos."""

import io
import json
from contextlib import redirect_stderr, redirect_stdout
from unittest.mock import patch

from faceloom.shards.derivation.layer_ledger import SampleOutcome
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.storage.whole_files import make_folder
from faceloom.training.config import TrainConfig
from faceloom.training.encoding.encoder import SampleEncoder
from faceloom.training.job import Job
from faceloom.training.trainer import train
from faceloom.training.validation.validator import Validation
from tests.training.datasets import add_latents
from tests.training.tiny_runs import CONFIG, MOTION

TRAINABLE = {"face.encoder": "patches"}
_latents = {}


def encode(root):
    with patch("tests.training.datasets.SampleEncoder", _Encoder):
        add_latents(find_dataset(root))


def train_briefly(out, *data, parent=None, held_out=None, steps=1, **options):
    """Encode what is new, and train, from the last checkpoint of the run ``parent`` if there is one. Returns the output."""
    for root in filter(None, [*data, held_out]):
        encode(root)
    start = parent and max(parent.glob("checkpoints/step-*"))
    settings = CONFIG | {
        "stages": [MOTION | {"steps": steps + (int(start.name[5:]) if start else 0)}],
        "batch": {"size": 1, "micro": 1},
        "weight": {"variant": "landmarks"},
        "validation": CONFIG["validation"] | {"every": 1, "videos": 1},
    }
    with (
        patch.multiple(Validation, _measure_uses=lambda *_: {}, _score_videos=_copy_videos),
        patch("gc.collect"),
        redirect_stdout(told := io.StringIO()),
        redirect_stderr(told),
    ):
        assert train(Job(TrainConfig.model_validate(settings), data, out, held_out, start=start, **options))
    return " ".join(told.getvalue().split())


def take_down(studio, *arguments):
    """The names of the runs that a takedown lists, and whether it is complete."""
    code, told = studio.run("takedown", *arguments, "--json")
    assert code < 2, told
    found, _ = json.JSONDecoder().raw_decode(told[told.index("[\n") :])
    assert code == (not found[0]["complete"] and "--plan" not in arguments), told
    return {run.rpartition("/")[2] for dataset in found for run in dataset["runs"]}, found[0]["complete"]


class _Encoder:
    def __init__(self, *arguments):
        self.arguments = arguments

    def process(self, sample):
        if not _latents:
            _latents.update(SampleEncoder(*self.arguments).process(sample)[1])
        return SampleOutcome(sample.clip_id), _latents


def _copy_videos(validation, _model, step, _strangers):
    samples = validation._held_out._dataset
    make_folder(folder := validation._out / f"validation/step-{step:08d}")
    for number in range(len(samples)):
        (folder / f"{samples.key(number)}.mp4").write_bytes(samples.read_file(number, "video.mp4"))
    return {}
