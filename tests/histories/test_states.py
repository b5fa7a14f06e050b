"""What ``status`` and readers say of commands that did not finish, and what the same command then gives."""

import json
import shutil
import time
from dataclasses import replace
from datetime import datetime
from pathlib import Path

import pytest

import faceloom
from faceloom.builder.progress import BuildStep, StepDisplay
from faceloom.config import load
from faceloom.curation.run import Runner
from faceloom.errors import UserError
from faceloom.exports.runner import ExportRunner
from faceloom.runtime.jobs.lease_file import read_holder, write
from faceloom.shards.reader import ShardedDataset
from faceloom.storage.location import location
from faceloom.storage.whole_files import files_below
from faceloom.training.config import TrainConfig
from faceloom.training.job import Job
from faceloom.training.left_out import LeftOutSamples
from tests.histories.studio import Studio

STEPS = [step for step in BuildStep if step is not BuildStep.TRANSCRIPTS]
"""Only a build that is asked for transcripts afterwards has that step."""
READ_BY_NOBODY = (
    BuildStep.STILLS,
    BuildStep.EXPORT,
    BuildStep.AUDIT,
    BuildStep.YIELD,
    BuildStep.ADVICE,
    BuildStep.NOTES,
)
REFUSAL = "has not finished its last steps"


def status(studio, folder=None):
    code, told = studio.run("status", "--json", dataset=folder)
    assert code == 0, told
    found = json.loads(told)
    assert found["complete"] == (found["state"] == "complete")
    return found


def read_files(folder):
    """All but the times of the workers."""
    files = {str(file)[len(str(folder)) :]: file for file in files_below(folder) if "telemetry" not in file.parts}
    return {name: file.read_bytes() for name, file in files.items()}


def differ(files, wanted):
    return sorted(name for name in files.keys() | wanted.keys() if files.get(name) != wanted.get(name))


def raising(error):
    def fail(*_, **__):
        raise error

    return fail


def at_step(patch, step, act):
    announce = StepDisplay.announce

    def announce_and_act(display, begun):
        announce(display, begun)
        if begun is step:
            act()

    patch.setattr(StepDisplay, "announce", announce_and_act)


def stop_at(studio, step, error=KeyboardInterrupt, **options):
    with pytest.MonkeyPatch.context() as patch:
        at_step(patch, step, raising(error))
        with pytest.raises(error if isinstance(error, type) else type(error)):
            studio.build(quiet=step not in (BuildStep.ADVICE, BuildStep.NOTES), **options)


def is_refused(folder):
    """Whether both kinds of readers refuse the dataset."""
    messages = []
    for read in (lambda: len(faceloom.open(folder)), lambda: ShardedDataset(folder, ["meta.json"])):
        try:
            read()
        except UserError as error:
            messages.append(REFUSAL in str(error))
    assert messages in ([], [True, True])
    return bool(messages)


def test_an_unfinished_build_starts_no_reader_but_a_run_resumes(studio, tmp_path):
    studio.put("first", 0)
    studio.build()
    with faceloom.open(studio.out).loader(["prompt"], 1) as loader:
        state = loader.state()
        first = next(loader)["__key__"]
    stop_at(studio, BuildStep.PEOPLE)
    assert not is_refused(studio.out), "a run that has added nothing leaves the dataset as it was"

    studio.put("copy", 0, 1)
    stop_at(studio, BuildStep.COPIES)
    opened = faceloom.open(studio.out)
    job = Job(load(TrainConfig, "preview", []), [studio.out], tmp_path / "run")
    for start in (opened.torch, opened.webdataset, opened.samples, lambda: LeftOutSamples.from_job(job)):
        with pytest.raises(UserError, match=REFUSAL):
            start()
    for command in (
        ("shards repack", "--out", tmp_path / "new"),
        ("export-clips", "--for", "musubi", "--out", tmp_path / "new"),
        ("review", "--update-export"),
    ):
        code, told = studio.run(*command)
        assert (code, REFUSAL in " ".join(told.split())) == (2, True)
    assert opened.count("stored") == 3
    with opened.loader(["prompt"], 1, state=state) as loader:
        assert next(loader)["__key__"] == first


def test_a_takedown_during_curation_leaves_the_finished_version_readable(studio):
    studio.put("first", 0)
    studio.put("stranger", 2)
    studio.put("other", 4)
    studio.build()
    studio.put("copy", 0, 1)
    for name in ("stranger.mp4", "other.mp4"):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Runner, "engine", raising(KeyboardInterrupt))
            with pytest.raises(KeyboardInterrupt):
                studio.build()
        assert not is_refused(studio.out)
        studio.take_down("--source", name)
        assert not is_refused(studio.out)
    assert len(ShardedDataset(f"file://{studio.dataset}", ["meta.json"])) == 1
    stop_at(studio, BuildStep.COPIES)
    assert is_refused(studio.out)
    studio.take_down("--source", "first.mp4")
    assert is_refused(studio.out), "a takedown does not make up for the steps that the new footage lacks"


def test_a_build_that_the_former_release_stopped_after_deciding_its_samples_opens(studio):
    studio.put(0, 0)
    stop_at(studio, BuildStep.STILLS)
    holder = read_holder(file := studio.dataset / "build.unfinished")
    for step in (BuildStep.COPIES, BuildStep.STILLS, BuildStep.EXPORT, BuildStep.AUDIT):
        write(file, replace(holder, state={"whole": None, "step": step.value}))  # as 0.7.0 left it
        assert is_refused(studio.out) == (step is BuildStep.COPIES), step
    stop_at(studio, BuildStep.LIST)
    assert not is_refused(studio.out)


@pytest.mark.parametrize("is_update", [False, True])
def test_a_build_that_is_stopped_in_any_step_says_so_and_ends_as_an_unbroken_one(studio, tmp_path, is_update):
    studio.put("first", 0)
    if is_update:
        studio.build(stills=1)
        studio.decide("cut", 0)
        shutil.copytree(studio.out, tmp_path / "before")
    studio.put("copy", 0, 1)
    studio.put("stranger", 2)
    (studio.footage / "stranger.txt").write_text("A stranger.")
    studio.build(stills=1, quiet=False)
    wanted, dataset = read_files(studio.out), faceloom.open(studio.out)
    assert dataset.count() < dataset.count("not_dropped"), "there must be a copy to leave out"
    assert not [name for name in wanted if "unfinished" in name]

    for step in STEPS:
        shutil.rmtree(studio.out)
        if is_update:
            shutil.copytree(tmp_path / "before", studio.out)
        begun = time.time()
        stop_at(studio, step, stills=1)
        found = status(studio)
        assert (found["state"], found["error"], found["jobs"][0]["step"]) == ("stopped", None, step.value)
        assert begun - 1 <= datetime.fromisoformat(found["since"]).timestamp() <= time.time()
        if step not in (BuildStep.LIST, BuildStep.CURATE):
            assert is_refused(studio.out) == (step not in READ_BY_NOBODY), step
        elif is_update:
            assert not is_refused(studio.out), "readers still get the finished dataset"
        studio.build(stills=1)
        assert differ(read_files(studio.out), wanted) == [], step
    assert (status(studio)["state"], is_refused(studio.out)) == ("complete", False)


def test_a_running_build_is_told_and_a_second_one_leaves_its_state_alone(studio, monkeypatch):
    seen = []

    def look():
        seen.append(status(studio))
        with pytest.raises(UserError, match="is in use: faceloom build"):
            studio.build()
        assert "is in use" in studio.run("review", "--update-export")[1]
        seen.append(status(studio))

    studio.put(0, 0)
    studio.build()
    at_step(monkeypatch, BuildStep.PEOPLE, look)
    studio.build()
    assert [(each["state"], each["since"]) for each in seen] == [("running", seen[0]["since"])] * 2
    assert status(studio)["state"] == "complete"


def test_a_failure_is_told_with_its_message_until_a_takedown_erases_that(studio):
    studio.put(0, 0)
    studio.put(2, 2)
    stop_at(studio, BuildStep.COPIES, UserError("2.mp4 is [bold]odd"))
    assert (status(studio)["state"], status(studio)["error"]) == ("failed", "2.mp4 is [bold]odd")
    assert ", while finding duplicate footage: 2.mp4 is [bold]odd" in studio.run("status")[1]
    stop_at(studio, BuildStep.LIST, ZeroDivisionError("2.mp4"))
    assert status(studio)["error"] == "ZeroDivisionError: 2.mp4"
    assert is_refused(studio.out), "the steps of the first run are still missing"
    assert studio.run("takedown", "--source", "2.mp4")[0] == 0
    assert (status(studio)["state"], "2.mp4" in status(studio)["error"]) == ("failed", False)


def test_a_refusal_a_plan_and_a_limit_leave_no_state(studio, tmp_path):
    with pytest.raises(UserError):
        studio.build()
    assert not studio.out.exists()
    studio.put(0, 0)
    studio.put(2, 2)
    studio.build(limit=1)
    assert status(studio)["state"] == "complete"
    studio.build()
    for refused in ({"settings": {"motion.max_yaw_deg": 3}}, {"person": "nobody"}, {"frames": 33}):
        with pytest.raises(UserError):
            studio.build(**refused)
        assert status(studio)["state"] == "complete", refused
    (foreign := tmp_path / "foreign").mkdir()
    (foreign / "notes.txt").touch()
    before = read_files(tmp_path)
    for command, *arguments in (
        ("export-clips", "--for", "musubi", "--out", foreign),
        ("export-clips", "--for", "musubi", "--frames", 999, "--out", tmp_path / "new/export"),
        ("export-clips", "--for", "musubi", "--frames", 33, "--out", studio.export),
        ("encode", "--set", "no.such=1"),
        ("add", "flow", "nothing"),
    ):
        assert studio.run(command, *arguments)[0] == 2
    assert studio.run("encode", dataset=foreign)[0] == studio.run("add", "flow", dataset=foreign)[0] == 2
    assert studio.run("encode", "--plan", "--set", "codec.codec=pixels")[0] in (0, 2)
    assert differ(read_files(tmp_path), before) == []
    assert not (tmp_path / "new").exists()


def test_a_killed_build_is_stopped_since_its_last_sign_of_life_also_from_another_host(studio, monkeypatch):
    file, left = studio.dataset / "build.unfinished", []
    studio.put(0, 0)
    with monkeypatch.context() as patch:
        at_step(patch, BuildStep.CATALOGUE, lambda: left.append(read_holder(file)))
        studio.build()
    monkeypatch.setattr("faceloom.runtime.jobs.lease_file.RENEW_S", 0.05)
    for gone in ({"started": 1}, {"machine": "another"}):
        write(file, replace(left[0], renewed_at=86400.0, **gone))
        assert (status(studio)["state"], status(studio)["since"]) == ("stopped", "1970-01-02T00:00:00Z")
        assert is_refused(studio.out)
    monkeypatch.setattr("faceloom.runtime.jobs.lease_file.RENEW_S", 60)
    write(file, replace(left[0], machine="another", renewed_at=time.time()))
    assert status(studio)["state"] == status(studio, studio.export)["state"] == "running"


def test_a_build_on_s3_is_told_from_before_its_dataset_exists(s3, studio, tmp_path):
    remote = Studio(tmp_path, location("s3://footage/out"), "remote")
    remote.put(0, 0)
    stop_at(remote, BuildStep.LIST)
    assert status(remote)["state"] == "stopped"
    stop_at(remote, BuildStep.COPIES, UserError("no room"))
    assert (status(remote)["state"], status(remote)["error"]) == ("failed", "no room")
    with pytest.raises(UserError, match=REFUSAL):
        len(faceloom.open(remote.out))
    remote.build()
    with pytest.raises(UserError):
        remote.build(person="nobody")
    assert status(remote)["state"] == "complete"


def test_an_export_has_a_state_of_its_own(studio, tmp_path, monkeypatch):
    out = tmp_path / "own"
    studio.put(0, 0)
    studio.build()
    options = "--for", "musubi", "--frames", 65, "--size", "144x96", "--caption", "plain", "--out"
    for where, error, state in (
        ("faceloom.exports.plan.prepare", KeyboardInterrupt, "stopped"),
        ("faceloom.exports.runner.ExportRunner._engine", UserError("no workers"), "failed"),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(where, raising(error))
            assert studio.run("export-clips", *options, out)[0]
        assert (status(studio, out)["state"], status(studio)["state"]) == (state, "complete")
    studio.export_to(out)
    assert studio.run("status", dataset=out) == (0, f"{out}: complete\n")

    with monkeypatch.context() as patch:
        patch.setattr("faceloom.exports.plan.prepare", raising(KeyboardInterrupt))
        studio.run("export-clips", *options, studio.export)
    assert status(studio)["state"] == "stopped"
    studio.build()
    assert status(studio)["state"] == "complete"


@pytest.mark.parametrize(
    ("command", "names"),
    [
        (("encode", "--set", "codec.codec=pixels"), ["latents"]),
        (("add", "flow", "face-tokens"), ["face-tokens", "flow"]),
        (("add", "search"), ["search"]),
    ],
)
def test_a_layer_is_told_from_its_first_step_until_it_is_given_up(studio, monkeypatch, command, names):
    studio.put(0, 0)
    studio.build()
    for first in (
        "features.layers.command.prepare",
        "training.encoding.vae.fetch_vae",
        "features.search.command.add_search",
    ):
        monkeypatch.setattr(f"faceloom.{first}", raising(KeyboardInterrupt))
    assert studio.run(*command)[0]
    jobs = status(studio)["jobs"]
    assert sorted((job["name"], job["command"], job["state"]) for job in jobs) == [
        (n, command[0], "stopped") for n in names
    ]
    for name in names:
        assert studio.run("verify", "--forget", f"{'measures' if name == 'search' else 'layers'}/{name}")[0] == 0
    assert status(studio)["state"] == "complete"


def test_a_layer_that_has_failed_is_complete_after_the_same_command(studio, monkeypatch):
    studio.put(0, 0)
    studio.build()
    with monkeypatch.context() as patch:
        patch.setattr("faceloom.features.columns.runner.MeasureRunner.process_blocks", raising(UserError("no workers")))
        assert studio.run("add", "search")[0] == 2
    assert (status(studio)["state"], status(studio)["error"]) == ("failed", "no workers")
    assert studio.run("add", "search")[0] == 0
    assert status(studio)["state"] == "complete"


def test_the_update_of_a_review_is_told_but_finishes_no_build(studio, monkeypatch):
    studio.put(0, 0)
    studio.build()
    studio.decide("cut", 0)
    for stopped in ((Runner, "engine"), (ExportRunner, "_complete")):
        with monkeypatch.context() as patch:
            patch.setattr(*stopped, raising(KeyboardInterrupt))
            assert studio.run("review", "--update-export")[0]
        assert [(job["command"], job["state"]) for job in status(studio)["jobs"]] == [("review", "stopped")]
    assert studio.run("review", "--update-export")[0] == 0
    assert status(studio)["state"] == "complete"
    stop_at(studio, BuildStep.PROMPTS)
    assert studio.run("review", "--update-export")[0] == 0
    assert status(studio)["state"] == "stopped"


def test_a_build_that_an_earlier_release_stopped_after_curation_is_told_by_its_files(studio):
    studio.put(0, 0)
    stop_at(studio, BuildStep.PROMPTS)
    (studio.dataset / "build.unfinished").unlink()
    assert (status(studio)["state"], status(studio)["since"], is_refused(studio.out)) == ("stopped", None, True)
    studio.build()
    assert not Path(studio.out, "audit.html").exists(), "a finished build may have lost its page"
    assert (status(studio)["state"], is_refused(studio.out)) == ("complete", False)
