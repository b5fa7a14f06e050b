"""The demo as a stranger runs it, and what can be read from the dataset it leaves."""

import io
import itertools
import json
import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import av
import cv2
import numpy as np
import pyarrow.compute as pc
import pytest
import webdataset

from faceloom.audit.sheets import rejected_footage
from faceloom.audit.sheets.rejected_footage import write_sheets
from faceloom.cli.demo import DEMO_BUILD_OVERRIDES, _choose_steps, can_resume_demo
from faceloom.config import load
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import manifest_rows, read_ledger
from faceloom.curation.stored_settings import recorded_config
from faceloom.ingest.corpora.demo import DEMO
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.decisions.verdicts import read_verdicts
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import BASE_LAYER, FIELDS, FRAMES, HEIGHT, WIDTH, decode_field, layer_fields
from faceloom.shards.verify import verify
from faceloom.shards.video import decode_video
from faceloom.weights.models import model_path
from tests.audit.page.rule_charts import compare_charts
from tests.audit.places import compare_places
from tests.browser import Visit
from tests.e2e.command import CHEAP_DEMO, faceloom, short_demo
from tests.review.overlays import check_overlay, next_overlay
from tests.review.serving import opened, served
from tests.stored_data.content import taken_down

pytestmark = pytest.mark.e2e


class Demo(NamedTuple):
    """What ``faceloom demo`` leaves behind, with less training than it has by itself, and what it says."""

    folder: Path
    told: str
    printed: str
    """Without stderr, where old versions of libraries warn."""


@pytest.fixture(scope="module")
def ended(tmp_path_factory: pytest.TempPathFactory) -> Demo:
    folder = tmp_path_factory.mktemp("demo") / "demo"
    done = faceloom(*short_demo(folder))
    return Demo(folder, done.stdout + done.stderr, done.stdout)


@pytest.fixture(scope="module")
def demo(ended: Demo) -> Path:
    return ended.folder


@pytest.fixture(scope="module")
def kept(demo: Path) -> dict[str, dict[str, object]]:
    """The fields of the first sample of each kept clip by its source key, as the webdataset library finds them."""
    found = {}
    for fields in _samples(demo):
        found.setdefault(str(_meta(fields)["source_key"]), fields)
    return found


@pytest.fixture(scope="module")
def sample(kept: dict[str, dict[str, object]]) -> dict[str, object]:
    return kept["woman.mp4"]


def test_real_clips_have_their_outcomes_under_the_recipe_of_a_build(demo: Path) -> None:
    settings = recorded_config(DatasetRecord.load(demo / "dataset").config)
    recipe = load(CurationConfig, "build", ["character.min_face_px=36", "crop.max_upscale=6", "window.most=3"])
    own = {"flow", "face", "run", "measures", "sample_video"}
    assert settings.sample_video == CurationConfig().sample_video
    assert settings.model_dump(exclude=own) == recipe.model_dump(exclude=own)
    assert settings.measures.keys() == recipe.measures.keys()
    rows = manifest_rows(read_ledger(demo / "dataset")).to_pylist()
    found = {row["source_key"]: (row["outcome"], row["rule"] or row["error"] or "") for row in rows}
    assert found == {clip.name: (clip.outcome, clip.reason) for clip in DEMO}


def test_each_of_the_two_people_has_a_face_track_and_samples_without_seam_or_subtitle(demo: Path) -> None:
    rows = [row for row in read_ledger(demo / "dataset").to_pylist() if row["source_key"] == "split_screen.mp4"]
    face_tracks = {row["clip_id"]: row["lane"] for row in rows if row["outcome"] == "kept"}
    assert {*face_tracks.values()} == {0, 1}
    for fields in _samples(demo):
        if fields["key"] in face_tracks:
            (x, y, width, height), meta = _meta(fields)["crop_xywh"], _meta(fields)
            left, right = x + np.array(meta["valid_x0x1"]) * width / WIDTH - 480 * face_tracks.pop(fields["key"])
            assert (left >= -1, right <= 481, y + height <= 346) == (True,) * 3
    assert not face_tracks


def test_the_end_is_short_and_names_every_clip_and_what_to_open(ended: Demo) -> None:
    lines = ended.printed[ended.printed.index("\nwoman.mp4 ") + 1 :].splitlines()
    assert len(lines) <= 22
    assert [line.split()[0] for line in lines[: len(DEMO)]] == [clip.name for clip in DEMO]
    paths = [Path(line.split()[0]) for line in lines if line.startswith("  ")]
    assert len(paths) == 5
    assert all(path.exists() for path in paths)
    assert not re.search(r"^(WARNING|INFO|W0000|I0000)", ended.told, re.MULTILINE)


def test_the_demo_is_quiet_announces_its_failure_and_ends_with_its_commands(ended: Demo) -> None:
    before, _, after = ended.printed.partition("step 1 ")
    assert "cut_short.mp4 is broken on purpose" in before
    assert not re.search(r"^(next|try):", after, re.MULTILINE)
    commands = [line.partition("faceloom ")[2] for line in after.splitlines()[-2:]]
    assert commands[0] == f"review {ended.folder}"
    assert commands[1].startswith(f"animate --checkpoint {ended.folder}/preview/model ")


def test_the_astronaut_is_shown_beside_the_man_and_labelled(ended: Demo) -> None:
    video = decode_video((ended.folder / "preview/side-by-side.mp4").read_bytes()).astype(int)
    portrait, man, result = np.split(video, [480, video.shape[2] - 480], axis=2)
    assert len(video) == 12  # four seconds, at the 3 frames a second of the short demo
    assert np.abs(man[0] - man[-1]).mean() > 10
    assert np.abs(result[0] - portrait[0]).mean() < 10
    assert np.abs(result[0] - result[-1]).mean() > 2
    assert re.search(r"^note: .*geometric warp.*not evidence of learning", ended.printed, re.MULTILINE)
    assert not re.search(r"uses_lips|correlation|too few people", ended.told)
    video_file = (ended.folder / "preview/side-by-side.mp4").read_bytes()
    assert re.search(
        rb"\xa9cmt.{16}Generated by Faceloom.{,200}geometric warp", video_file, re.DOTALL
    )  # MP4's comment box


def test_the_last_command_animates_another_photo(ended: Demo, run, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    words = shlex.split(ended.printed.splitlines()[-1].partition("faceloom ")[2])
    words[words.index("IMAGE")] = str(model_path("demo/astronaut.png", "the tests"))
    code, told, error = run(*words, "--fps", 1, "--json")
    assert code == 0, error
    assert "geometric warp" in json.loads(told)["model_note"]
    assert decode_video(Path("animated.mp4").read_bytes()).shape[1:] == (512, 512, 3)


def test_a_begun_run_keeps_its_steps(demo: Path, tmp_path: Path) -> None:
    assert "stages.base.steps=30" in {*_choose_steps(demo / "run")} - {*_choose_steps(tmp_path)}


def test_training_gets_neither_half_of_the_split_screen_twice(demo: Path) -> None:
    assert "2 with a better duplicate" in SampleTable(demo / "dataset").describe_training_subset()


def test_without_the_hub_the_demo_says_that_it_uses_the_stand_in(ended: Demo) -> None:
    assert "pixels in place of SigLIP's face tokens" in ended.told.partition("curating")[0]


def test_the_audit_page_shows_the_run_and_a_clip_of_every_outcome(demo: Path, visit: Visit) -> None:
    visit.open(demo / "audit.html")
    assert f"{sum(clip.outcome == 'kept' for clip in DEMO)} with samples" in visit.page.locator(".figures").inner_text()
    shown = set(visit.page.locator(".timeline .source").all_inner_texts())
    assert {clip.name for clip in DEMO if clip.outcome == "rejected"} <= shown
    failed = [clip.name for clip in DEMO if clip.outcome == "failed"]
    assert [name.split("/")[0] for name in visit.page.locator("td .source").all_inner_texts()] == failed


def test_each_chart_has_the_seconds_of_the_first_screen_and_of_sql(demo: Path, visit: Visit, run) -> None:
    query = (
        "SELECT rule, sum(seconds) AS s, sum(greatest(seconds, person_seconds)) AS p FROM stretches "
        "WHERE outcome = 'rejected' GROUP BY 1"
    )
    lost = {row["rule"]: (row["s"], row["p"]) for row in json.loads(run("audit", "sql", demo, query, "--json")[1])}
    visit.open(demo / "audit.html")
    compare_charts(visit, lost)
    found = visit.page.locator
    assert all(found(f"[data-rule={rule}] .side.lost img").count() for rule in lost)
    assert all(found(f"[data-rule={rule}] rect.lost").count() for rule in ("cover_on_face", "roll", "too_short"))
    for command in set(found(".advice code").all_text_contents()):
        if " --reuse " not in command:
            code, out, _ = run(*shlex.split(command)[1:])
            assert code == 0, command
            assert " 0 added, 0 removed" not in out or "no sample changes" in out or "pending: " in out, out


def test_the_charts_have_what_the_build_has_tried(ended: Demo, visit: Visit) -> None:
    visit.open(ended.folder / "audit.html")
    shown = {text.removeprefix("try: ") for text in visit.page.locator(".advice strong").all_text_contents()}
    assert any(re.fullmatch(r"motion.max_roll_deg=\d+ .*about [\d.]+ s.*", text) for text in shown), shown


def test_a_spot_check_by_keys_is_blind_and_its_figure_reaches_page_and_card(demo, tmp_path, browser, visit, run):
    dataset = shutil.copytree(demo / "dataset", tmp_path / "dataset")
    shutil.copy(demo / "audit.html", tmp_path)

    def mark(key):
        tab.wait_for("player.readyState > 0")
        tab.press(key)

    with served(tmp_path, "--spot-check", 2) as server:  # it is killed after one mark
        assert server.request("POST", "check", json={"action": "unfit", "turn": server.get("check")["turn"]}).ok
    _, *drawn, _ = read_decisions(dataset)
    bad = next(each for each in drawn if each.of == "clip")
    with served(tmp_path, "--spot-check", 2) as server, opened(browser, server) as tab:
        assert tab.text("#position") == "2 of 3"
        assert "Overlay" not in tab.text("#bar")
        tab.press("u")
        assert "not saved" in server.request("POST", "check", json={"action": "fit", "turn": 0}).text
        for at, item in enumerate(drawn):
            assert server.get("check") | {"turn": 0} == {"turn": 0, "at": at, "total": 3, "form": "footage", "said": ""}
            assert server.request("GET", f"crop/{at}").status_code == 422
            mark("k")
            if item.of == "clip":
                assert tab.page.get_attribute("#player", "src") in (None, f"crop/{at}")
                mark("d" if item is bad else "k")
            assert ("Faceloom kept it" if item.of == "clip" else "Faceloom rejected it") in tab.text("#said")
        figure = tab.text("#panel h2")
        assert re.match(r"50 % usable \(\d+ to \d+ %\), based on 2 samples", figure)
        assert not read_verdicts(dataset).drops
        assert re.search("1 of 2 kept .* 0 of 1 rejected", run("calibrate", dataset)[1])
        tab.press("x")
        server.stop()
    verdicts = read_verdicts(dataset)
    assert [verdicts.samples["clip_id"][row].as_py() for row in verdicts.drops] == [bad.places[0].sample]
    visit.open(tmp_path / "audit.html")
    for text in (visit.page.locator(".check").inner_text(), (dataset / "README.md").read_text("utf-8")):
        assert all(words in text for words in (figure, "of usable footage was rejected", "has changed since")), text


def test_explain_is_short_and_all_places_tell_each_rule_alike(demo, run, visit, tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    assert all(0 < len(run("explain", demo, clip.name)[1].splitlines()) <= 30 for clip in DEMO)
    rules = compare_places(demo / "dataset", demo / "audit.html", run, visit, tmp_path)
    assert rules >= {"cover_on_face", "no_face", "roll", "too_short"}


def test_only_covered_frames_are_marked_and_a_limit_of_a_whole_window_is_called_off(demo, run, tmp_path) -> None:
    assert "turns the filter off" in run("explain", demo, "woman.mp4")[1]
    with patch.object(rejected_footage, "draw_rejected", wraps=rejected_footage.draw_rejected) as drawn:
        assert run("inspect", demo, "woman.mp4", "--rule", "cover_on_face", "--out", tmp_path)[0] == 0
    assert {caption.endswith("!") for _, caption in drawn.call_args_list[0].args[1].frames} == {True, False}


def test_no_stretch_is_drawn_of_a_video_that_has_lost_a_person(demo, run, tmp_path) -> None:
    dataset = shutil.copytree(demo / "dataset", tmp_path / "dataset")
    (first, second) = (row for row in read_ledger(dataset).to_pylist() if row["source_key"] == "split_screen.mp4")
    taken_down(run("takedown", dataset, "--track", second["clip_id"]))
    stretch = first["stretches"][0] | {"outcome": "rejected", "rule": "roll", "value": 32, "threshold": 30, "number": 0}
    rows = read_ledger(dataset).filter(pc.field("clip_id") == first["clip_id"])
    (sheet,) = write_sheets(dataset, tmp_path / "sheets", rows, [[stretch]], True)
    assert len(cv2.imread(str(sheet))) < 200  # only text


def test_one_key_lays_each_signal_over_the_face(demo, browser, tmp_path) -> None:
    shutil.copytree(demo / "dataset", tmp_path / "dataset")
    with served(tmp_path) as server, opened(browser, server) as tab:
        plain = check_overlay(tab)
        for signal in ("control", "flow"):
            assert np.abs(next_overlay(tab, signal).astype(int) - plain).mean() > 10
        assert np.array_equal(next_overlay(tab, "video"), plain)


def test_a_rejection_names_rule_value_and_threshold_and_a_failure_stage_and_message(demo: Path) -> None:
    for row in read_ledger(demo / "dataset").to_pylist():
        told = {name for name in ("rule", "value", "threshold", "stage", "error", "message") if row[name] is not None}
        expected = {"kept": set(), "rejected": {"rule", "value", "threshold"}, "failed": {"stage", "error", "message"}}
        assert told == expected[row["outcome"]], row["source_key"]


@pytest.mark.slow
def test_a_second_demo_has_nothing_to_do_and_touches_nothing(demo: Path) -> None:
    def state() -> dict[Path, tuple[int, bytes]]:
        kept = [*(demo / "dataset").rglob("*"), *(demo / "landmarks").iterdir(), *(demo / "run/checkpoints").rglob("*")]
        kept += [*(demo / "preview").glob("*.mp4"), *(demo / "preview/model").rglob("*")]
        files = [path for path in kept if path.is_file()]
        return {path: (path.stat().st_mtime_ns, path.read_bytes()) for path in files}

    before = state()
    again = faceloom(*short_demo(demo))
    assert again.stdout.count("nothing to do") == 4  # curate, encode, and both runs
    after, log = state(), demo / "dataset/telemetry/build.jsonl"
    assert after.pop(log)[1].startswith(before.pop(log)[1])  # it records every build
    assert after == before


def test_a_demo_begins_anew_where_another_one_was_or_one_was_damaged(demo: Path, tmp_path: Path) -> None:
    """Only as far as it is decided: what is begun anew, and what is gone on with."""
    dataset = tmp_path / "dataset"
    shutil.copytree(demo / "dataset", dataset)
    same = demo / "manifest.parquet", dataset, "cpu", [*DEMO_BUILD_OVERRIDES, *CHEAP_DEMO, "face.encoder=patches"], []
    assert can_resume_demo(*same)
    assert not can_resume_demo(*same[:3], [*same[3], "character.min_face_px=50"], [])
    tar = next(tar for tar in (dataset / "shards").glob("*.base.tar") if tar.stat().st_size > 10**6)
    data = bytearray(tar.read_bytes())
    data[5000] ^= 1
    tar.write_bytes(data)
    assert not can_resume_demo(*same)


def test_a_demo_goes_on_with_a_dataset_whose_encoding_was_interrupted(demo: Path, tmp_path: Path) -> None:
    dataset = shutil.copytree(demo / "dataset", tmp_path / "dataset", ignore=shutil.ignore_patterns("*.latents.*"))
    shutil.rmtree(dataset / "layers/latents")
    file = dataset / "layers/latents.json"
    record = LayerRecord.from_bytes(file.read_bytes(), file, "")
    record.model_copy(update={"complete": False, "ledger": (), "shards": ()}).write(file)
    assert verify(dataset)
    settings = [*DEMO_BUILD_OVERRIDES, *CHEAP_DEMO, "face.encoder=patches"]
    assert can_resume_demo(demo / "manifest.parquet", dataset, "cpu", settings, [])


def test_there_is_a_contact_sheet_of_every_kept_clip_and_no_other(
    demo: Path, kept: dict[str, dict[str, object]]
) -> None:
    sheets = list((demo / "contact-sheets").iterdir())
    assert "woman.mp4.png" in {sheet.name for sheet in sheets}
    assert len(sheets) == len([*_samples(demo)])
    assert all(min(cv2.imread(str(sheet)).shape[:2]) > 400 for sheet in sheets)


def test_webdataset_reads_a_whole_sample_of_the_documented_shapes(sample: dict[str, object]) -> None:
    fields = layer_fields(BASE_LAYER, [*sample, "face_tokens.npy"])
    assert {field.name for field in fields} | {"key"} == set(sample)
    for field in fields:
        value = sample[field.name]
        if field.dtype is not None:
            assert isinstance(value, np.ndarray)
            assert (value.dtype, value.shape) == (np.dtype(field.dtype), field.shape)
            assert np.isfinite(value).all()
    assert decode_video(_bytes(sample, "video.mp4")).shape == (FRAMES, HEIGHT, WIDTH, 3)
    for name, shape in (("face.jpg", (512, 512, 3)), ("reference.jpg", (HEIGHT, WIDTH, 3))):
        assert cv2.imdecode(np.frombuffer(_bytes(sample, name), np.uint8), cv2.IMREAD_COLOR).shape == shape


def test_any_player_sees_the_sample_at_the_rate_that_its_meta_states(sample: dict[str, object]) -> None:
    meta = _meta(sample)
    with av.open(io.BytesIO(_bytes(sample, "video.mp4"))) as container:
        stream = container.streams.video[0]
        assert float(stream.average_rate or 0) == pytest.approx(meta["fps"], rel=1e-3)
        assert stream.frames == FRAMES


def test_landmarks_in_crop_coordinates_lie_on_the_face_of_the_sample(sample: dict[str, object]) -> None:
    meta = _meta(sample)
    points = dequantise(np.asarray(sample["landmarks.u16.npy"]))
    stored = to_crop(points, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
    finder = FaceFinder(model_path("face_landmarker", "the tests"), CurationConfig().census)
    frames = decode_video(_bytes(sample, "video.mp4"))
    checked = range(0, meta["n_valid"], 8)
    differences = []
    for t in checked:
        found = finder.census(frames[t])
        assert found, f"no face in frame {t} of the sample"
        again = found[0].points[:, :2] * (WIDTH, HEIGHT)
        differences.append(again - stored[t])
    # 144 lines are enlarged to 480, so 3 px here are less than 1 px of the source. Measured: 2.2.
    assert np.median(np.linalg.norm(differences, axis=2)) <= 3


def test_lines_are_drawn_where_the_landmarks_are_and_move_with_them(demo: Path, sample: dict[str, object]) -> None:
    meta = _meta(sample)
    video = decode_video((demo / "landmarks/woman.mp4").read_bytes())
    assert video.shape == (meta["n_valid"], HEIGHT, 2 * WIDTH, 3)
    points = dequantise(np.asarray(sample["landmarks.u16.npy"]))
    points_px = to_crop(points, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
    drawn = video[:, :, WIDTH:].max(axis=3) > 60
    assert np.mean([_drawn_at(drawn[t], points_px[t]) for t in range(meta["n_valid"])]) > 0.95
    assert np.median([(a != b).mean() / a.mean() for a, b in itertools.pairwise(drawn)]) > 0.5


def test_the_astronaut_s_landmarks_lie_in_her_face_and_move(demo: Path) -> None:
    video = decode_video((demo / "landmarks/astronaut.mp4").read_bytes())
    # The woman, 640 × 360, and the portrait, 288 × 288, with 480 lines each; twenty seconds at 12 frames a second.
    assert video.shape == (236, 480, 854 + 480 + 480, 3)
    _, portrait, drawing = np.split(video, [854, 854 + 480], axis=2)
    expected = cv2.imread(str(demo / "videos/astronaut.png"), cv2.IMREAD_COLOR_RGB)
    large = cv2.resize(expected, (480, 480), interpolation=cv2.INTER_CUBIC)
    assert np.abs(portrait[20].astype(int) - large).mean() < 4
    finder = FaceFinder(model_path("face_landmarker", "the tests"), CurationConfig().census)
    (face,) = finder.census(expected)
    finder.close()
    drawn = drawing.max(axis=3) > 60
    # Eyes, brows and lips are the middle of a face; however the man turns his head, they hardly leave hers.
    corners_px = np.array([face.box.x0, face.box.y0, face.box.x1, face.box.y1]) * 480 / 288
    x0, y0, x1, y1 = (corners_px + np.array([-4, -4, 4, 4])).round().astype(int)
    assert drawn.any(axis=(1, 2)).all()
    assert drawn[:, y0:y1, x0:x1].sum() == drawn.sum()
    assert np.median([(a != b).mean() / a.mean() for a, b in itertools.pairwise(drawn)]) > 0.3
    # She smiles with open eyes: in the woman's first frame, which is where motion counts from, each pupil is in its eye.
    for corners in ((33, 133), (362, 263)):
        (x0, y0), (x1, y1) = sorted(face.points[list(corners), :2] * 480, key=lambda point: point[0])
        third, middle = (x1 - x0) / 3, (y0 + y1) / 2
        inside = drawn[0, round(middle - third) : round(middle + third), round(x0 + third) : round(x1 - third)]
        assert inside.any()


def test_the_landmarks_of_a_clip_are_rendered_on_one_of_its_frames(
    demo: Path, sample: dict[str, object], tmp_path: Path
) -> None:
    out = tmp_path / "relative.mp4"
    arguments = ("--mode", "relative", "--reference", "5", "--style", "fye", "--smooth")
    done = faceloom("landmarks", "render", demo / "dataset", sample["key"], *arguments, "--out", out)
    assert done.stdout.strip() == str(out)
    assert decode_video(out.read_bytes()).shape == (_meta(sample)["n_valid"], HEIGHT, 3 * WIDTH, 3)


def test_a_portrait_without_a_face_ends_retargeting_by_a_message(demo: Path, tmp_path: Path) -> None:
    wall = tmp_path / "wall.png"
    cv2.imwrite(str(wall), np.full((300, 300, 3), 128, np.uint8))
    man = demo / "videos/man.mp4"
    arguments = ("--portrait", wall, "--driving", man, "--out", tmp_path / "out.mp4")
    done = faceloom("landmarks", "retarget", *arguments, exit_code=2)
    assert f"{wall}: no face found" in done.stderr
    assert "Traceback" not in done.stderr


def _samples(demo: Path) -> Iterator[dict[str, object]]:
    tars = [str(tar) for tar in sorted((demo / "dataset/shards").glob("*.base.tar"))]
    for raw in webdataset.WebDataset(tars, shardshuffle=False, empty_check=False):
        yield {name: decode_field(name, raw[name]) for name in FIELDS if name in raw} | {"key": raw["__key__"]}


def _drawn_at(drawn: np.ndarray, points_px: np.ndarray) -> list[bool]:
    """Whether anything is drawn within 2 px of the corners of eyes and mouth, brow ends, pupils and nose."""
    chosen = points_px[[33, 133, 362, 263, 61, 291, 46, 55, 276, 285, 468, 473, 4]].round().astype(int)
    return [bool(drawn[max(0, y - 2) : y + 3, max(0, x - 2) : x + 3].any()) for x, y in chosen]


def _bytes(sample: dict[str, object], name: str) -> bytes:
    value = sample[name]
    assert isinstance(value, bytes)
    return value


def _meta(sample: dict[str, object]) -> dict[str, Any]:
    value = sample["meta.json"]
    assert isinstance(value, dict)
    return value


@pytest.mark.slow
@pytest.mark.timeout(3600)
def test_the_long_demo_moves_the_lips_and_saves_its_scores_without_printing_them(tmp_path: Path) -> None:
    told = faceloom("demo", "--long", "--out", tmp_path / "demo").stdout
    summary = json.loads((tmp_path / "demo/preview-long/scores/summary.json").read_text())
    lips = summary["metrics"]["lip_gap_correlation"]
    assert lips["mean"] >= 0.6
    assert lips["coverage"] >= 0.9
    assert f"{lips['mean']:.4g}" not in told.partition("animating the astronaut")[2]
    assert str(tmp_path / "demo/preview-long/scores") in told
    assert "not evidence of learning" in summary["model_note"]
