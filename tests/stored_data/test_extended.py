"""Poses as seen, a skipped span, a joined table, a user's layer and a warp model, as dd856615 wrote them.

``make_extended.py`` made them.
"""

import json
import re
import shlex
from pathlib import Path

import numpy as np
import pytest
from google_crc32c import value as crc32c

import faceloom
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.analysis import BlockAnalysis
from faceloom.shards.side_tables.relations import read_relations_table
from faceloom.shards.side_tables.table_uses import format_join_command
from tests.archives import unpack
from tests.histories import studio
from tests.stored_data.content import done, files
from tests.stored_data.make_extended import ADD_LAYER, EXTENDED, animate_warp, read_extended

DATASET = Path("extended/dataset")


@pytest.fixture(autouse=True)
def answers(tmp_path, monkeypatch):
    """Unpack the archive, and return what the release read."""
    unpack(Path(__file__).with_name("dd856615.tar.xz"), tmp_path)
    monkeypatch.chdir(tmp_path)
    return json.loads(Path("answers.json").read_text())


def read_analysis(dataset, answers):
    """Return the stored analysis as rows, by video and table. Omit ``videos``, whose keys hash library versions."""
    block = BlockAnalysis(dataset, 0)
    return {
        (row["source_key"], name): table.to_pylist()
        for row in answers["ledger"]
        for name, table in block.read_clip_tables(row["clip_id"]).items()
        if name != "videos"
    }


def pop_backlight(analysis):
    """Remove the rows of ``backlight`` from a result of ``read_analysis``, and return their values."""
    lights = []
    for rows in analysis.values():
        lights += [dict(row["numbers"])["backlight_light"] for row in rows if row.get("measure") == "backlight"]
        rows[:] = [row for row in rows if row.get("measure") != "backlight"]
    return lights


def test_it_is_read_as_the_release_read_it(answers):
    assert read_extended() == answers


def test_it_is_intact_and_its_commands_compute_nothing(run):
    before = DatasetRecord.load(DATASET), files(DATASET, "*.tar"), files(DATASET / "layers")

    assert "every file is intact" in done(run("verify", DATASET))
    assert "nothing to do" in done(run(*EXTENDED, "--out", "extended"))
    assert "nothing to" in done(run(*ADD_LAYER))

    assert (DatasetRecord.load(DATASET), files(DATASET, "*.tar"), files(DATASET / "layers")) == before


def test_its_samples_name_their_pose_convention():
    assert faceloom.open("extended").torch(["meta.json"])[0]["meta.json"]["pose_convention"] == "as_seen"
    assert DatasetRecord.load(DATASET).config["history"] == {"fixes": 2}


def test_its_layer_has_the_colours_of_its_video():
    sample = faceloom.open("extended").torch(["video", "colour.mean", "colour.bright"])[0]
    video = sample["video"].numpy()

    np.testing.assert_allclose(sample["colour.mean"], video.mean(axis=(1, 2)), atol=1)
    assert (sample["colour.bright"].numpy() == (video[0, ::10, ::10, 1] > 127)).mean() > 0.98


def test_its_relations_have_the_checksums_of_the_videos():
    relations = read_relations_table(DATASET).to_pylist()
    names = ("leaving.mp4", "proxy.mp4")
    better, worse = (f"{len(data)}:{crc32c(data):08x}" for data in map(Path.read_bytes, map(Path, names)))

    assert [(row["file_checksum"], row["copy_of_checksum"]) for row in relations] == [(better, None), (worse, better)]


def test_it_remembers_how_its_table_was_joined():
    *command, table, option, name, _ = shlex.split(format_join_command(DATASET, "scores"))

    assert command == ["faceloom", "measure", str(DATASET), "--table"]
    assert (Path(table).name, option, name) == ("scores.csv", "--name", "scores")


def test_its_skipped_span_is_read_without_the_footage(run, answers):
    analysis = read_analysis(DATASET, answers)
    # At 12 analysed frames per second, the face leaves after frame 38, and half a second more is analysed.
    assert [row["spans"] for row in analysis["leaving.mp4", "skipped"]] == [[45, 135]]
    assert {count for row in analysis["leaving.mp4", "looks"] for count in row["counts"]} == {0}
    for name in ("leaving.mp4", "proxy.mp4"):
        Path(name).unlink()

    selection = json.loads(done(run("what-if", DATASET, "--set", "motion.max_yaw_deg=70", "--json")))["selection"]

    assert (selection["seconds"], selection["fates"], selection["unseen"]) == (pytest.approx(14.4), {"same": 2}, {})
    assert re.search(r"0:03\.2 to 0:11\.2 .*no_face", done(run("explain", DATASET, "leaving.mp4")))


def test_reuse_computes_no_analysis_but_the_fixed_backlight_lips_and_panels(run, answers, monkeypatch, task_file):
    """The keys of the analysis hash the names of settings and of dataclass fields, so renaming one loses stored work."""
    computed = []
    get = AnalysisStore.get

    def get_and_record(store, table, inputs, compute, *arguments, **options):
        def record_and_compute():
            result = compute()
            computed.append(getattr(result, "measure", table.name))
            return result

        return get(store, table, inputs, record_and_compute, *arguments, **options)

    studio.work_here(monkeypatch)
    monkeypatch.setattr(studio, "_workers", {})
    monkeypatch.setattr(AnalysisStore, "get", get_and_record)

    done(run(*EXTENDED, "--out", "again", "--reuse", "extended", "--set", "motion.max_yaw_deg=60"))

    analysis, released = (read_analysis(dataset, answers) for dataset in (Path("again/dataset"), DATASET))
    lights, released_lights = pop_backlight(analysis), pop_backlight(released)
    # The panels are found and the faces are tracked again, and the results of measures are keyed by the landmarks.
    # The voice is chosen again too.
    renewed = {"panels", "tracks", "measures", "hearings"}
    measures = {row["measure"] for (_, name), rows in released.items() if name == "measures" for row in rows}
    assert (
        {"panels", "tracks", "backlight"}
        <= set(computed)
        <= {"panels", "tracks", "backlight", "hearings", "sync", *measures}
    )
    assert computed.count("backlight") == len(released_lights)
    analysis = {key: rows for key, rows in analysis.items() if key[1] != "sync"}  # The release has no such table.
    assert analysis.keys() == released.keys()
    for (video, name), rows in analysis.items():
        assert len(rows) == len(released[video, name]) if name in renewed else rows == released[video, name], name
    assert all(light >= former for light, former in zip(lights, released_lights, strict=True))
    assert lights != released_lights
    # The other fingerprints decide whether flow and faces are copied.
    now, then = (DatasetRecord.load(dataset).fingerprints for dataset in (Path("again/dataset"), DATASET))
    assert {group for group, _ in now.items() ^ then.items()} == {"video"}


def test_its_warp_model_animates_as_it_did():
    released = np.load("warp-frames.npy").astype(int)

    assert "WarpGuider" in Path("warp/guider/config.json").read_text()
    assert np.abs(animate_warp() - released).mean() < 0.1
    assert np.abs(released[2] - released[0]).mean() > 1
