"""Models of the hub, through the hub's real client. It reads its settings on import, so each fetch is a process."""

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from faceloom.weights import hub, models
from tests.hub import serving

SIGLIP, COGVIDEOX = (models.hub_models()[name] for name in ("siglip-so400m", "cogvideox-5b-i2v"))
WEIGHTS = "model.safetensors"
FILES = {"config.json": b"{}", "added_tokens.json": b"{ }", WEIGHTS: b"weights!" * 25_000}
PIPELINE = {
    "scheduler/scheduler_config.json": b"{}",
    **{f"{part}/{name}": data for part in ("text_encoder", "transformer", "vae") for name, data in FILES.items()},
}
FETCH = f"hub.fetch({SIGLIP.hub_id!r}, wanted_by='key')"
PROGRAM = """
import resource, shutil, sys, time, types
from faceloom import errors
from faceloom.weights import downloads
from faceloom.weights import hub
from faceloom.runtime import logs
logs.set_up()
try:
    {}
except errors.UserError as error:
    sys.exit(str(error))
"""


@pytest.fixture
def server():
    with serving() as server:
        server.publish(SIGLIP.hub_id, SIGLIP.revision, FILES | {"pytorch_model.bin": b"pickle", "model.py": b"code"})
        yield server


@pytest.fixture
def python(server, tmp_path, monkeypatch):
    """``python(line)`` is what that prints on standard error. This process sees the same cache."""
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(tmp_path / "hub"))
    environment = {name: value for name, value in os.environ.items() if not name.startswith("HF_")}
    environment |= {"HF_ENDPOINT": server.url, "HF_HOME": str(tmp_path), "HF_HUB_ETAG_TIMEOUT": "100000"}
    environment |= {"HF_HUB_DISABLE_TELEMETRY": "1"}

    def python(line: str, **variables: str) -> list[str]:
        command = [sys.executable, "-B", "-c", PROGRAM.format(line)]
        done = subprocess.run(command, env=environment | variables, capture_output=True, text=True, timeout=200)
        return done.stderr.splitlines()

    return python


def content(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def downloaded(tmp_path: Path, hub_id: str, files: dict[str, bytes]) -> Path:
    """What ``hf download`` left at some other revision."""
    root = tmp_path / "hub" / f"models--{hub_id.replace('/', '--')}"
    for name, data in {"refs/main": b"1234", **{f"snapshots/1234/{name}": files[name] for name in files}}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(data)
    return root / "snapshots" / "1234"


def test_one_of_several_processes_fetches_the_recorded_revision_and_tells_its_size(python, server, tmp_path):
    with ThreadPoolExecutor() as pool:
        told = [line for lines in pool.map(python, [FETCH] * 3) for line in lines]
    assert told == [f"note: fetching {SIGLIP.hub_id} (0.2 MB) from the Hugging Face hub into {tmp_path}/hub"]
    assert server.downloads(WEIGHTS) == 1
    folder = hub.fetch(SIGLIP.hub_id, wanted_by="key")  # this process is offline
    assert (folder.name, content(folder)) == (SIGLIP.revision, FILES)


def test_any_other_model_is_fetched_at_its_newest_revision(python, server):
    fetch = "hub.fetch('us/see', wanted_by='key')"
    (error,) = python(fetch)
    assert "(HTTP 404); check the id" in error
    server.publish("us/see", "1" * 40, FILES, "main")
    python(fetch)
    assert content(hub.cached("us/see")) == FILES


def shards(index, *names):
    return dict.fromkeys(names, b"shard") | {index: json.dumps({"weight_map": dict(enumerate(names))}).encode()}


def test_only_the_weights_that_are_loaded_are_fetched(python, server):
    fp32 = shards(f"{WEIGHTS}.index.fp32.json", "model.fp32-00001-of-00001.safetensors")
    default = shards(f"{WEIGHTS}.index.json", "model-00001-of-00002.safetensors", "model-00002-of-00002.safetensors")
    wanted = {
        "us/whole": FILES,
        "us/sharded": {"config.json": b"{}", **default},
        "us/vae": {"config.json": b"{}", "diffusion_pytorch_model.safetensors": b"vae"},
    }
    others = {
        "us/whole": fp32 | default,
        "us/sharded": fp32 | {"consolidated.safetensors": b"all"},
        "us/vae": {"diffusion_pytorch_model.fp16.safetensors": b"half"},
    }
    for name, files in wanted.items():
        server.publish(name, "1" * 40, files | others[name], "main")
    python(f"[hub.fetch(name, wanted_by='key') for name in {[*wanted]}]")
    assert {name: content(hub.cached(name)) for name in wanted} == wanted


def test_a_hub_that_never_answers_is_given_up_with_the_variables_that_help(python, server):
    server.faults[""] = "silent"
    (error,) = python(FETCH, HF_HUB_ETAG_TIMEOUT="1")
    assert error.startswith(f"key: '{SIGLIP.hub_id}'")
    assert "hub cannot be reached" in error
    assert "set HF_ENDPOINT to a mirror, or raise HF_HUB_ETAG_TIMEOUT" in error


def test_no_request_without_a_timeout_follows_the_first_listing(python, server, monkeypatch):
    """The hub's client would wait for ever for an answer about a model or its files."""

    class SilentAfterListing(list):
        def append(self, path):
            if "/tree/" in path:
                server.faults[SIGLIP.revision] = "silent"  # Only the paths of the API end with the revision.

    monkeypatch.setattr(server, "asked", SilentAfterListing())
    python(FETCH)
    assert content(hub.cached(SIGLIP.hub_id)) == FILES


def test_a_slow_mirror_has_as_long_as_the_hubs_client_would_give_it(python, server):
    server.faults[""] = "slow"
    impatient = "downloads.FIRST_ANSWER_S = downloads.PAUSE_S = 0.01"
    pinned = f"downloads.download('{server.url}/{SIGLIP.hub_id}/resolve/{SIGLIP.revision}/{WEIGHTS}', {FETCH}.parent)"
    (told,) = python(f"{impatient}; {pinned}", HF_HUB_ETAG_TIMEOUT="1000000000", HF_HUB_DOWNLOAD_TIMEOUT="1000000000")
    assert told.startswith("note: fetching")
    assert server.downloads(WEIGHTS) == 2


@pytest.mark.parametrize(
    ("fault", "first", "words"),
    [
        ("cut", "time.sleep = lambda _: None", "interrupted the download"),
        ("damaged", "pass", "sent a damaged model.safetensors"),
        (None, "resource.setrlimit(resource.RLIMIT_FSIZE, (50_000, 50_000))", "cannot write to the model cache"),
        (None, "shutil.disk_usage = lambda _: types.SimpleNamespace(free=1e5)", "needs 0.2 MB, and 0.1 MB are free"),
    ],
)
def test_a_failed_download_is_one_sentence_and_the_next_keeps_what_arrived(python, server, fault, first, words):
    server.faults[WEIGHTS] = fault
    (error,) = [line for line in python(f"{first}; {FETCH}") if not line.startswith("note: fetching")]
    assert words in error
    assert hub.cached(SIGLIP.hub_id) is None
    server.faults.clear()
    python(FETCH)
    assert content(hub.cached(SIGLIP.hub_id)) == FILES
    assert server.downloads("added_tokens.json") == 1


def test_a_damaged_vocabulary_is_refused_too(python, server):
    server.faults["added_tokens.json"] = "damaged"
    assert "sent a damaged added_tokens.json" in python(FETCH)[-1]
    assert hub.cached(SIGLIP.hub_id) is None


def test_a_file_that_the_user_has_edited_in_another_part_is_kept(python, server):
    server.publish(COGVIDEOX.hub_id, COGVIDEOX.revision, PIPELINE | {f"vae/{WEIGHTS}": b"theirs"})
    fetch = f"hub.fetch({COGVIDEOX.hub_id!r}, {{!r}}, wanted_by='key')".format
    python(fetch("vae"))
    edited = hub.cached(COGVIDEOX.hub_id, "vae") / "vae" / WEIGHTS
    edited.write_bytes(b"mine")
    python(fetch("transformer"))
    assert hub.cached(COGVIDEOX.hub_id, "transformer")
    assert edited.read_bytes() == b"mine"


def test_encoding_and_training_each_fetch_only_their_parts_under_the_present_id(python, server):
    server.publish(COGVIDEOX.hub_id, COGVIDEOX.revision, PIPELINE)
    python("from faceloom.training.encoding import vae; vae.fetch_vae(vae.CodecConfig(codec='vae'))")
    folder = hub.cached(COGVIDEOX.former_id, "vae")
    assert [part.name for part in folder.iterdir()] == ["vae"]
    assert not hub.is_ready(COGVIDEOX)
    python(f"from faceloom.training.networks import pretrained as p; p.fetch_pipeline({COGVIDEOX.former_id!r}, 'key')")
    assert {part.name for part in folder.iterdir()} == {"vae", "transformer", "scheduler"}
    assert hub.is_ready(COGVIDEOX)


def test_the_command_fetches_a_model_of_the_hub_by_its_name(python):
    python("from faceloom import cli; cli.main(['models', 'fetch', 'siglip-so400m'])")
    assert hub.is_ready(SIGLIP)


@pytest.mark.parametrize("stored", COGVIDEOX.ids)
@pytest.mark.parametrize("asked", COGVIDEOX.ids)
def test_what_the_cache_holds_is_used_under_either_id(python, tmp_path, stored, asked):
    folder = downloaded(tmp_path, stored, PIPELINE)
    assert hub.fetch(asked, "vae", wanted_by="key") == folder


@pytest.mark.parametrize(
    "weights",
    [
        {},
        {"model-1-of-2.safetensors": b""},
        {
            "a.safetensors": b"",
            f"{WEIGHTS}.index.json": b'{"weight_map": {"x": "a.safetensors", "y": "b.safetensors"}}',
        },
    ],
)
def test_an_interrupted_download_does_not_count(python, tmp_path, weights):
    downloaded(tmp_path, SIGLIP.hub_id, {"config.json": b"{}", **weights})
    assert hub.cached(SIGLIP.hub_id) is None


@pytest.mark.parametrize("path", ["weights/typo", "weights", "typo", "./a/b", "/a/b", "a/b/c", "s3://a/b"])
def test_the_hub_is_not_asked_for_a_path(tmp_path, monkeypatch, path):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "weights").mkdir()
    assert hub.fetch(path, wanted_by="key") is None
