"""The training commands of the manual, against what the trainers' sources and trial runs showed. No trainer runs here."""

from itertools import pairwise
from pathlib import Path

PAGE = Path(__file__).parents[3] / "docs/guides/other-trainers.md"


def commands(script):
    """The words of each command that runs ``script``."""
    return [line.split() for line in PAGE.read_text("utf-8").replace("\\\n", " ").splitlines() if script in line]


def test_musubi_trains_in_the_type_of_its_weights_and_on_their_timesteps():
    (words,) = commands("wan_train_network.py")
    options = dict(pairwise(words))
    *_, noise, _, _, dtype = Path(options["--dit"]).stem.split("_")
    assert {value for name, value in pairwise(words) if name == "--mixed_precision"} == {dtype}
    timesteps = {"low": ("0", "900"), "high": ("900", "1000")}[noise]
    assert (options["--min_timestep"], options["--max_timestep"]) == timesteps
    assert {"--learning_rate", "--timestep_sampling"} <= options.keys()


def test_musubi_is_told_its_optimizer():
    # Its help calls AdamW the default, but without the argument it looks for a class with an empty name, and stops.
    (words,) = commands("wan_train_network.py")
    assert dict(pairwise(words))["--optimizer_type"] == "adamw"


def test_nemo_gets_its_size_only_from_the_printed_arguments():
    # It refuses --resolution_preset together with the --max_pixels that an export of several sizes prints.
    sizes = {"--resolution_preset", "--max_pixels"}
    assert [sizes & set(words) for words in commands("preprocessing_multiprocess")] == [set(), set()]


def test_nemo_gets_a_value_for_each_placeholder_of_its_recipes():
    placeholders = {"--data.dataloader.cache_dir", "--checkpoint.checkpoint_dir"}
    assert [placeholders - set(words) for words in commands("finetune.py")] == [set(), set()]
