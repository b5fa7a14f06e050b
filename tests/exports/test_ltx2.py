"""An export serves both LTX-2 1.6 and the versions before it."""

import shlex
import shutil
from pathlib import Path

import pytest
import yaml

from faceloom.exports.checks.folder_check import check
from faceloom.exports.clip_files import remove_files
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.control import add_control_videos
from faceloom.exports.targets.target import add_voice_references
from tests.exports import coded_footage, export_updates
from tests.exports.moved_exports import ODD, commands, made, relocate
from tests.exports.writing import write_lists

LTX2 = TARGETS["ltx2"]
WITH_ALL_INPUTS = add_control_videos("ltx2", add_voice_references(LTX2), ["landmarks", "face-mask"])
WIDE = 832, 480
TALL = 480, 832
footage, cut = coded_footage.footage, export_updates.cut


def write_export(out, sizes, target=LTX2):
    sizes_by_clip = {str(index): size for index, size in enumerate(sizes)}
    write_lists(out, target, (49, 121), [(clip, "a man") for clip in sizes_by_clip], sizes_by_clip)


def read_config(path):
    return yaml.safe_load(path.read_text())


def list_bucket_notes(out, sizes):
    return [note for note in LTX2.notes(out, sizes) if "no bucket" in note]


def assert_same_settings(new, earlier):
    """Move each setting of the earlier layout to its place in version 1.6, and compare the results."""
    strategy = earlier["training_strategy"]
    optimization = earlier["optimization"]
    strategy["training_mode"] = earlier["model"].pop("training_mode")
    strategy |= {key: earlier.pop(key) for key in ("model", "lora", "data", "validation")}
    strategy["optimizer"] = {
        "learning_rate": optimization.pop("learning_rate"),
        "gradient_checkpointing": optimization.pop("enable_gradient_checkpointing"),
    }
    optimization |= earlier.pop("acceleration")
    earlier["validation"] = {"interval": strategy["validation"].pop("interval")}

    # Only version 1.6 knows these two keys, and its checkpoints cannot share a folder with earlier ones.
    del new["training_strategy"]["data"]["dataset_file"], new["training_strategy"]["data"]["resolution_buckets"]
    assert new.pop("output_dir") != earlier.pop("output_dir")
    assert new == earlier


@pytest.mark.parametrize("target", [LTX2, WITH_ALL_INPUTS], ids=["plain", "voices, control and masks"])
def test_both_versions_get_the_same_settings_and_buckets(tmp_path, target):
    write_export(tmp_path, [WIDE, TALL], target)
    new = read_config(tmp_path / "train_1.6.yaml")
    list_path, _, buckets = shlex.split(target.format_printed_arguments(tmp_path, (49, 121), [WIDE, TALL]))
    data = new["training_strategy"]["data"]
    assert data["dataset_file"] == list_path
    assert data["resolution_buckets"] == buckets == "832x480x49;832x480x121;480x832x49;480x832x121"
    assert_same_settings(new, read_config(tmp_path / "train.yaml"))


def test_the_configuration_for_stills_follows_a_move(tmp_path):
    out = made(tmp_path / "old", "ltx2").rename(tmp_path / ODD)
    assert relocate(out).returncode == 0
    new = read_config(out / "train_stills_1.6.yaml")
    data = new["training_strategy"]["data"]
    assert data["dataset_file"] == str(out / "dataset.json")
    assert "128x192x1" in data["resolution_buckets"].split(";")
    assert 'python scripts/preprocess.py "$EXPORT/train_stills_1.6.yaml"' in commands(out)
    assert data["preprocessed_data_root"] == str(out / ".precomputed_stills")
    data["preprocessed_data_root"] = str(out / ".precomputed")  # where process_dataset.py writes
    assert_same_settings(new, read_config(out / "train_stills.yaml"))


def read_cache(config):
    return Path(read_config(config)["training_strategy"]["data"]["preprocessed_data_root"])


@pytest.mark.parametrize("name", ["train_1.6.yaml", "train_stills_1.6.yaml"])
def test_each_configuration_has_its_own_cache_which_follows_a_copy_and_a_takedown(tmp_path, name):
    original = made(tmp_path / "original", "ltx2")
    read_cache(original / name).mkdir()
    out = shutil.copytree(original, tmp_path / "copy", ignore=shutil.ignore_patterns(".precomputed*"))
    assert relocate(out).returncode == 0
    caches = {config.name: read_cache(config) for config in out.glob("*_1.6.yaml")}
    assert [cache.parent for cache in set(caches.values())] == [out, out], "neither lies in the other"

    folders = [caches[name] / kind / media for kind in ("latents", "conditions") for media in ("videos", "images")]
    for folder in [*folders, caches[name] / "reference_latents/videos"]:
        folder.mkdir(parents=True)
        for digit in "01":
            (folder / f"{digit * 16}.pt").touch()
    remove_files(out, WITH_ALL_INPUTS, {"0" * 16})
    assert [file.stem for file in caches[name].rglob("*.pt")] == ["1" * 16] * 5


def test_a_note_gives_an_earlier_configuration_for_stills_its_own_cache(tmp_path):
    out = made(tmp_path / "export", "ltx2")
    assert not [note for note in LTX2.notes(out, [WIDE]) if "same cache" in note]
    config = out / "train_stills_1.6.yaml"
    config.write_text(config.read_text().replace(".precomputed_stills", ".precomputed"))
    (note,) = (note for note in LTX2.notes(out, [WIDE]) if "same cache" in note)
    assert note.startswith(str(config))
    assert note.endswith(f"preprocessed_data_root to {out / '.precomputed_stills'}")


def test_the_readme_begins_with_version_1_6_and_generates_with_its_last_checkpoint(tmp_path):
    write_export(tmp_path, [WIDE], WITH_ALL_INPUTS)
    preprocess, train, earlier_preprocess, earlier_train, generate = map(shlex.split, commands(tmp_path)[2:])
    assert preprocess[1:] == ["scripts/preprocess.py", "$EXPORT/train_1.6.yaml"]
    assert train[1:] == ["scripts/train.py", "$EXPORT/train_1.6.yaml"]
    assert earlier_preprocess[1:3] == ["scripts/process_dataset.py", "$EXPORT/dataset.json"]
    assert earlier_train[1:] == ["scripts/train.py", "$EXPORT/train.yaml"]
    config = read_config(tmp_path / "train_1.6.yaml")
    assert (
        f"{config['output_dir']}/checkpoints/step_{config['optimization']['steps']:05}/weights.safetensors" in generate
    )
    assert "not run" in (tmp_path / "README.md").read_text()


def test_an_earlier_export_gains_the_configuration_and_keeps_the_users_files(tmp_path, footage):
    dataset, out, clips = export_updates.three(tmp_path, footage, "ltx2")
    new_config = out / "train_1.6.yaml"
    expected = new_config.read_text()
    new_config.unlink()
    (out / "train.yaml").write_text("mine")
    edited_list = (out / "dataset.json").read_text().replace('"caption": "', '"caption": "ohwx ')
    (out / "dataset.json").write_text(edited_list)
    coded_footage.export(dataset, "ltx2")
    assert (new_config.read_text(), (out / "train.yaml").read_text()) == (expected, "mine")
    assert (out / "dataset.json").read_text() == edited_list
    assert "ohwx" in edited_list

    new_config.write_text("also mine")
    export_updates.decide(dataset, "drop", clips[0])
    coded_footage.export(dataset, "ltx2")
    assert new_config.read_text() == "also mine"
    assert [row.faults for row in check(out, LTX2, 9)] == [()] * 2


@pytest.mark.parametrize("buckets", ["'832x480x49;832x480x121'", "[[832, 480, 121], [480, 832, 1]]"])
def test_a_note_names_the_sizes_that_an_edited_configuration_lacks(tmp_path, buckets):
    write_export(tmp_path, [WIDE])
    config = tmp_path / "train_1.6.yaml"
    config.write_text(config.read_text().replace("'832x480x49;832x480x121'", buckets) + "seed: 1\n")
    assert list_bucket_notes(tmp_path, [WIDE]) == []
    write_export(tmp_path, [WIDE, TALL])
    (note,) = list_bucket_notes(tmp_path, [WIDE, TALL])
    assert f"{config} has no bucket for 480x832," in note


def test_a_note_names_the_stills_that_an_edited_configuration_lacks(tmp_path):
    out = made(tmp_path / "export", "ltx2", {})
    assert list_bucket_notes(out, []) == []
    config = out / "train_stills_1.6.yaml"
    config.write_text(config.read_text().replace("128x192x1;", ""))
    (note,) = list_bucket_notes(out, [])
    assert f"{config} has no bucket for 128x192," in note


@pytest.mark.parametrize(
    "text", [b"", b"a: [", b"\xe4", b"- 1", b"training_strategy: {data: {resolution_buckets: big}}"]
)
def test_a_malformed_configuration_does_not_stop_the_export(tmp_path, text):
    (tmp_path / "train_1.6.yaml").write_bytes(text)
    assert list_bucket_notes(tmp_path, [WIDE]) == []


@pytest.mark.parametrize("folder", ["decoded_audio", "decoded_reference_audio"])
def test_a_takedown_deletes_the_audio_that_version_1_6_decodes(tmp_path, folder):
    hers, his = (tmp_path / f".precomputed/{folder}/videos/{digit * 16}.wav" for digit in "01")
    hers.parent.mkdir(parents=True)
    hers.touch()
    his.touch()
    remove_files(tmp_path, WITH_ALL_INPUTS, {"0" * 16})
    assert (hers.exists(), his.exists()) == (False, True)
