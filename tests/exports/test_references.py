"""Reference images and voices from other samples. Each frame of a source tells its number, and each second has its tone."""

import json
from collections import Counter
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import yaml

from faceloom.builder.request import BuildRequest as BuildRequest
from faceloom.curation.audio.transcript import TimedWord, Transcript
from faceloom.errors import UserError
from faceloom.exports.checks.folder_check import check
from faceloom.exports.clips.checksums import ExportChecksums
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import read_outcomes
from faceloom.exports.plan import prepare
from faceloom.exports.prompts.words import build_prompt, format_reference_prompt
from faceloom.exports.record import EXPORT_REVISION, read_record
from faceloom.exports.registry import TARGETS
from faceloom.exports.states import LOST
from faceloom.ingest.corrections.amendment import amend_dataset
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.side_tables import worse_copies
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.takedown.findings import Request
from tests import videos
from tests.exports import coded_footage
from tests.exports.coded_footage import (
    FPS,
    OPEN_EYES,
    SQUARE,
    WIDE,
    InProcess,
    Sample,
    dataset_of,
    export,
    heard,
    shown,
    write_people,
)
from tests.exports.requested_clips import request_clips
from tests.exports.trainer_folders import folder, sound, told
from tests.exports.writing import follow_takedowns
from tests.shards.decided import decide
from tests.takedown.datasets import take, texts

footage = coded_footage.footage
_no_skeletons = coded_footage._no_skeletons


def candidates(dataset, trainer="folder", kind="images", **options):
    plan = prepare(dataset, dataset.with_name(kind), trainer, ExportOptions(9, **options))
    clips = (clip for _, block in plan.blocks_left() for clip in block)
    return {clip.clip_id: [(each.sample, each.proximity) for each in getattr(clip.candidates, kind)] for clip in clips}


def test_an_image_is_from_another_video_or_else_another_shot_and_the_export_says_which(tmp_path, footage):
    anna, again = Sample("a", 0, (0, 4.2)), Sample("b", 8, (8, 13), size=SQUARE)
    bob, later = Sample("c", 0, (0, 6), person="bob"), Sample("c", 6, (6, 13), person="bob")
    unsure, alone = Sample("a", 4.25, (4.2, 13), sure=False), Sample("b", 0, (0, 8), person="carl")
    dataset = dataset_of(tmp_path, footage, [anna, unsure, bob], [alone, again, later])
    rows, printed = export(dataset)
    assert "reference images: 1 from another video, 2 from another shot, 3 from the same shot" in printed
    # The square crop would have to be enlarged too much for the wide clip.
    for clip, other in ((again, anna), (bob, later), (later, bob), (unsure, unsure), (alone, alone), (anna, anna)):
        row, file = rows[clip.id], tmp_path / f"out/clips/{clip.id}.png"
        assert (row["reference_sample"], row["reference_source"]) == (other.id, other.source)
        assert shown(file) == (other.source, row["reference_s"], clip.size)
        assert other is clip or round((row["reference_s"] - other.start) * FPS) in OPEN_EYES
        assert json.loads(file.with_suffix(".json").read_text())["reference_s"] == row["reference_s"]


def test_an_image_has_shut_eyes_only_if_no_candidate_opens_them(tmp_path, footage):
    anna, awake = Sample("a", 0, (0, 4.2), open_in=(3,)), Sample("a", 8, (8, 13), open_in=(6,))
    bob, again = Sample("c", person="bob", open_in=()), Sample("b", 8, (8, 13), person="bob", open_in=())
    rows, _ = export(dataset_of(tmp_path, footage, [anna, awake, Sample("b", 0, (0, 8), open_in=()), bob, again]))
    assert shown(tmp_path / f"out/clips/{anna.id}.png") == ("a", 8.5, WIDE)
    assert rows[bob.id]["reference_sample"] == again.id


def test_a_short_clip_beside_shut_eyes_gets_an_open_frame_of_its_own(tmp_path, footage):
    short = Sample("a", open_in=(2, 40))
    export(dataset_of(tmp_path, footage, [short, Sample("a", 8, open_in=())]))
    assert shown(tmp_path / f"out/clips/{short.id}.png") == ("a", 2 / FPS, WIDE)


def test_a_long_shot_is_one_shot_and_a_copy_is_no_other_video(tmp_path, footage):
    first, last = Sample("a", 0, (0, 4)), Sample("a", 8, (8, 13), segment=2)
    copy, rest = Sample("b", 0, (0, 4)), Sample("b", 4, (4, 13))
    between = Sample("a", shot=(4, 8), segment=1, person="taken for somebody else")
    dataset = dataset_of(tmp_path, footage, [first, last], [copy, rest], face_tracks=[between])
    same = [{"clip_id": each.id, "part": 0, "track": each.track, "source_key": each.source} for each in (first, copy)]
    same[1] |= {"better_source": "a", "better_samples": [first.id]}
    worse_copies.write_copies(
        dataset, pa.Table.from_pylist([row | {"footage": 0} for row in same], worse_copies.SCHEMA)
    )
    found = candidates(dataset)
    assert found[first.id] == found[last.id] == found[copy.id] == [(rest.id, "another shot")]
    assert {sample for sample, _ in found[rest.id]} == {first.id, last.id}
    voices = candidates(dataset, "ltx2", "voices", voice_references=True)
    assert (voices[first.id], voices[copy.id]) == ([(last.id, "the same shot")], [(rest.id, "another shot")])


def test_nothing_is_taken_from_what_the_export_must_not_show(tmp_path, footage):
    own, hidden, outside = Sample("a"), Sample("b", 0, (0, 4), chosen=False), Sample("b", 4, (4, 13), face_px=50)
    near = Sample("a", 5, face_px=50)
    dataset = dataset_of(tmp_path, footage, [own, near, hidden, outside, Sample("c")])
    take([dataset], Request(sources=("c",)))
    write_people(dataset, [own, hidden, outside])
    assert candidates(dataset)[own.id] == [(outside.id, "another video")]
    assert export(dataset, where="face_height_px > 60")[0][own.id]["reference_sample"] == own.id


def test_good_faces_are_preferred_and_the_choice_varies(tmp_path, footage):
    clips = [Sample("a", at / FPS) for at in range(60)]
    others = [Sample(source, at, face_px=200 if at % 2 else 80) for source in "bc" for at in range(6)]
    dataset = dataset_of(tmp_path, footage, clips, others)
    found = candidates(dataset)
    uses = Counter(found[clip.id][0][0] for clip in clips)
    large = [uses[each.id] for each in others if each.face_px == 200]
    assert sum(large) >= 45
    assert 1 <= min(large) <= max(large) <= 20
    assert candidates(dataset) == found


def test_a_model_that_lays_the_pose_over_the_reference_keeps_to_the_shot(tmp_path, footage):
    dataset = dataset_of(tmp_path, footage, [Sample("a"), Sample("b")])
    assert not any(candidates(dataset, "videox-fun:animate").values())


def test_an_unreadable_source_costs_only_the_better_reference(tmp_path, footage):
    own, later = Sample("a", 0, (0, 6)), Sample("a", 6, (6, 13))
    dataset = dataset_of(tmp_path, footage, [own, later, Sample("b"), Sample("c")])
    (tmp_path / "footage/b.mp4").unlink()
    videos.write(tmp_path / "footage/c.mp4", [np.zeros((48, 64, 3), np.uint8)] * 60, rate=FPS)
    row = export(dataset)[0][own.id]
    assert (row["outcome"], row["reference_sample"], row["reference_from"]) == ("exported", later.id, "another shot")


def test_an_export_that_began_without_people_keeps_its_way(tmp_path, footage):
    first, second = Sample("a"), Sample("b")
    dataset = dataset_of(tmp_path, footage, [first], [second], with_people=False)
    before, _ = export(dataset)
    write_people(dataset, [first, second])
    (tmp_path / "out/outcomes/part-00001.parquet").unlink()
    assert export(dataset)[0] == before
    assert "reference_sample" not in before[second.id]
    assert shown(tmp_path / f"out/clips/{second.id}.png") == ("b", 0, WIDE)


def test_ltx2_gets_a_clean_voice_that_is_not_the_clips_own(tmp_path, footage):
    own, shared, quiet = Sample("a"), Sample("b", 0, listening_s=0.3), Sample("b", 4, speaking_s=1)
    clean = Sample("c", 3)
    bob, overlapping = Sample("b", 8, person="bob"), Sample("b", 8.25, person="bob")
    carl, more = Sample("a", 4, person="carl", sure=False), Sample("a", 9 - 1 / FPS, person="carl", sure=False)
    dataset = dataset_of(tmp_path, footage, [own, shared, quiet, bob, overlapping], [clean, carl, more])
    rows, printed = export(dataset, "ltx2", voice_references=True)
    out = tmp_path / "out"
    assert "voices: 4 from another video, 2 from the same shot" in printed
    assert "2 × no other clip has the person's voice alone" in printed
    assert [rows[own.id][f"voice_{name}"] for name in ("sample", "source", "s")] == [clean.id, "c", 3]
    assert rows[carl.id]["voice_sample"] == more.id
    listed = {Path(row["video"]).stem: row for row in json.loads((out / "dataset.json").read_text())}
    assert listed.keys() == {path.stem for path in out.glob("voice/*")} == rows.keys() - {bob.id, overlapping.id}
    assert heard(out / listed[own.id]["reference_audio"]) == (48_000, 2, 4.0, "c", 3, 0.2)
    (condition,) = yaml.safe_load((out / "train.yaml").read_text())["training_strategy"]["audio"]["conditions"]
    assert (condition["type"], condition["latents_dir"]) == ("reference", "reference_audio_latents")
    assert told(out, "ltx2") == []
    sound(out / listed[own.id]["reference_audio"], 2, gains=(0,))
    (fault,) = told(out, "ltx2")
    assert "reference_audio is silent" in fault


def test_h3_gets_an_image_with_each_voice_and_a_prompt_that_names_what_it_has(tmp_path, footage):
    own, other = Sample("a"), Sample("b", 2, speaking_s=0)
    dataset = dataset_of(tmp_path, footage, [own, other])
    _, printed = export(dataset, "musubi:h3", 124, voice_references=True)
    assert "voices: 1 from another video, 1 clip has none" in printed
    assert "--task ref2va" in printed
    without, voiced = map(json.loads, (tmp_path / "out/musubi_96x64.jsonl").read_text().splitlines())
    assert [[each["type"] for each in row["references"]] for row in (without, voiced)] == [
        ["image"],
        ["image", "audio"],
    ]
    assert ["<Audio 1>" in row["caption"] for row in (without, voiced)] == [False, True]
    assert shown(without["references"][0]["path"])[0] == "b"
    assert heard(voiced["references"][1]["path"]) == (32_000, 2, 4.0, "a", 0, 0.2)
    assert [row.faults for row in check(tmp_path / "out", TARGETS["musubi:h3"], None)] == [(), ()]
    assert "changed" not in export(dataset, "musubi:h3", 124, voice_references=True)[1]


def test_a_caption_keeps_its_fields_in_a_prompt_with_references():
    said = Transcript("en", (TimedWord(" Hello", 0.5, 1.0),), (0.0, 4.0))
    caption = "integrated_multimodal_description: [Shot 1] A man. overall_soundscape: Wind."
    text = format_reference_prompt(build_prompt("h3", caption, said), voice=True)
    assert text.endswith(
        "\ndetailed_description:\n[Shot 1] A man. <Subject 1> (S1) says: <d>[English] Hello</d>\n\noverall_soundscape:\nWind."
    )
    assert format_reference_prompt(text, voice=False) == text


@pytest.mark.parametrize("trainer", ["folder", "ltx2"])
def test_a_takedown_reaches_the_clips_that_borrow_from_it(tmp_path, footage, trainer):
    kind, options = ("voice", {"voice_references": True}) if trainer == "ltx2" else ("reference", {})
    own, later, gone = Sample("a", 0, (0, 6)), Sample("a", 6, (6, 13)), Sample("b")
    bob = [Sample("c", start, person="bob") for start in (0, 6)]
    dataset, out = dataset_of(tmp_path, footage, [own, later, *bob], [gone]), tmp_path / "out"
    assert export(dataset, trainer, **options)[0][own.id][f"{kind}_sample"] == gone.id
    if trainer == "ltx2":
        (cache := out / ".precomputed/reference_audio_latents/videos").mkdir(parents=True)
        (cache / f"{own.id}.pt").touch()
    take([dataset], Request(sources=("b",)))
    assert follow_takedowns(dataset, out) == 3
    files = {path.stem for path in out.rglob("*.*") if len(path.stem) == 16 and "dropped" not in path.parts}
    assert not [each for pattern in ("*.png", "*.pt", "voice/*") for each in (out / "dropped").rglob(pattern)]
    assert files == {each.id for each in bob}
    assert gone.id not in texts(out)
    assert next(read_outcomes(out, 1))["message"].to_pylist() == [LOST, LOST, None, None]
    assert (follow_takedowns(dataset, out), read_record(out).complete) == (0, False)
    row = export(dataset, trainer, **options)[0][own.id]
    assert (row["outcome"], row[f"{kind}_sample"]) == ("exported", later.id)


def test_a_rerun_replaces_only_references_that_may_no_longer_be_shown(tmp_path, footage):
    own, other = Sample("a"), Sample("b", person="bob")
    first, second = Sample("c", 0, (0, 6), person="carl"), Sample("c", 6, (6, 13), person="carl")
    dataset = dataset_of(tmp_path, footage, [own, other], [first, second])
    export(dataset)
    other.person, second.chosen = "anna", False
    write_people(dataset, [own, other, first, second])
    rows, _ = export(dataset)
    assert [rows[each.id]["reference_sample"] for each in (own, first)] == [own.id, first.id]
    assert shown(tmp_path / f"out/clips/{first.id}.png") == ("c", 0, WIDE)


@pytest.mark.parametrize("with_people", [True, False])
def test_a_dropped_sample_is_nobodys_reference_even_if_it_was(tmp_path, footage, with_people):
    own, dropped = Sample("a", 0), Sample("a", 6)
    if with_people:
        dropped = Sample("b", 6)
    dataset = dataset_of(tmp_path, footage, [own, dropped], with_people=with_people)
    image = tmp_path / f"out/clips/{own.id}.png"
    export(dataset)
    assert shown(image) != ("a", 0, WIDE)
    decide(dataset, "drop", dropped.source, sample=dropped.id)
    rows, _ = export(dataset)
    assert (rows[dropped.id]["message"], shown(image)) == ("was dropped in review", ("a", 0, WIDE))
    assert prepare(dataset, tmp_path / "out", "folder", ExportOptions(9)).finished


def test_a_clip_that_is_cut_again_loses_the_latents_of_its_earlier_voice(tmp_path, footage):
    first, second = Sample("a"), Sample("b")
    dataset, out = dataset_of(tmp_path, footage, [first], [second]), tmp_path / "out"
    export(dataset, "ltx2", voice_references=True)
    (cache := out / ".precomputed/reference_audio_latents/videos").mkdir(parents=True)
    for each in (first, second):
        (cache / f"{each.id}.pt").touch()
    (out / "outcomes/part-00001.parquet").unlink()
    export(dataset, "ltx2", voice_references=True)
    assert [path.stem for path in cache.iterdir()] == [first.id]


def test_a_video_that_is_taken_over_gets_a_reference_of_the_new_build(tmp_path, footage):
    earlier = ()
    for name, other in (("first", Sample("b")), ("second", Sample("c"))):
        own = Sample("a")
        dataset, out = dataset_of(tmp_path / name, footage, [own, other]), tmp_path / name / "out"
        write_analysis(dataset, 0, [], b"")
        plan = prepare(dataset, out, "folder", ExportOptions(9))
        runner = InProcess(plan, lambda _: None, ExportChecksums.load(dataset, dict([earlier] if earlier else [])))
        runner.run({})
        assert (runner.copied, shown(out / f"clips/{own.id}.png")[0]) == (bool(earlier), other.source)
        earlier = dataset, out


def test_an_export_with_the_crops_of_its_samples_gets_images_from_elsewhere_too(tmp_path, footage):
    own = Sample("a")
    dataset = dataset_of(tmp_path, footage, [own, Sample("b")])
    DatasetRecord.load(dataset).model_copy(update={"config": {}}).save(dataset)
    row = export(dataset, frames=2)[0][own.id]
    assert shown(tmp_path / f"out/clips/{own.id}.png") == ("b", row["reference_s"], (720, 480))


def test_without_people_a_voice_is_from_the_same_track(tmp_path, footage):
    own, later, stranger = Sample("a"), Sample("a", 6), Sample("b")
    dataset = dataset_of(tmp_path, footage, [own, later, stranger], with_people=False)
    found = candidates(dataset, "ltx2", "voices", voice_references=True)
    assert (found[own.id], found[stranger.id]) == ([(later.id, "the same shot")], [])
    take([dataset], Request(sources=("a", "b")))
    assert export(dataset, "ltx2", voice_references=True)[0] == {}


def test_voices_are_refused_where_they_cannot_be_had(tmp_path, footage):
    dataset = dataset_of(tmp_path, footage, [Sample("a")])
    with pytest.raises(UserError, match="only with --for musubi:h3 and ltx2, not with ai-toolkit:ltx2"):
        prepare(dataset, tmp_path / "export", "ai-toolkit:ltx2", ExportOptions(9, voice_references=True))
    prepare(dataset, tmp_path / "export", "ltx2", ExportOptions(9))
    with pytest.raises(UserError, match=r"contains a different export: .* without --voice-references"):
        prepare(dataset, tmp_path / "export", "ltx2", ExportOptions(9, voice_references=True))
    DatasetRecord.load(dataset).model_copy(update={"config": {}}).save(dataset)
    with pytest.raises(UserError, match="--measure speaker"):
        prepare(dataset, tmp_path / "new", "ltx2", ExportOptions(9, voice_references=True))
    for target, words in ((None, "pass --for TRAINER"), ("musubi", "not with musubi")):
        request = BuildRequest(footage, tmp_path / "new", target, {"voice_references": True})
        with pytest.raises(UserError, match=f"--voice-references.* {words}"):
            request_clips(request)
    request = BuildRequest(footage, tmp_path / "new", "ltx2", {"voice_references": True})
    assert request_clips(request).options.voice_references


def test_check_finds_the_faults_of_references(tmp_path):
    video = folder(tmp_path, "musubi:h3")
    sound(tmp_path / "voice.wav", 3)
    sound(tmp_path / "short.wav", 0.5)
    videos.write_image(tmp_path / "face.png", np.zeros((64, 64, 3), np.uint8))
    videos.write(tmp_path / "short.mp4", [np.zeros((64, 64, 3), np.uint8)] * 24, rate=24)
    image, voice = {"type": "image", "path": "face.png"}, {"type": "audio", "path": "voice.wav"}
    cases = {
        "has only audio": [voice],
        "has no references, unlike row 1": [],
        "mentions <Audio 1>, which is not in references": [image],
        "too many references": [image, *[voice] * 4],
        "is not a list of types and paths": [image, {"type": ["sound"]}],
        "none.wav does not exist": [image, voice | {"path": "none.wav"}],
        "reference 2 lasts only 0.50 s": [image, voice | {"path": "short.wav"}],
        "reference 2 is the video itself": [image, voice | {"path": str(video)}],
        "reference 1 lasts 1 s": [{"type": "video", "path": "short.mp4"}],
    }
    rows = [
        {"video_path": str(video), "caption": "<Audio 1>", "references": each}
        for each in [[image, voice], *cases.values()]
    ]
    (tmp_path / "list.jsonl").write_text("\n".join(map(json.dumps, rows)))
    settings = f'[[datasets]]\nvideo_jsonl_file = "{tmp_path}/list.jsonl"\ncache_directory = "c"\ntarget_frames = [124]'
    (tmp_path / "dataset.toml").write_text(settings)
    for number, (words, fault) in enumerate(zip(cases, told(tmp_path, "musubi:h3"), strict=True), 2):
        assert fault.startswith(f"row {number}, ")
        assert words in fault


def test_a_clip_without_footage_gets_another_voice_or_waits_for_its_own(tmp_path, footage):
    own, *lenders = samples = [Sample(name) for name in "abc"]
    dataset, out = dataset_of(tmp_path, footage, samples), tmp_path / "out"

    def update():
        write_people(dataset, samples)
        row = export(dataset, "ltx2", voice_references=True)[0][own.id]
        return row["voice_sample"] if row["outcome"] == "exported" else None

    lent, video = update(), (out / f"videos/{own.id}.mp4").read_bytes()
    second, first = sorted(lenders, key=lambda each: each.id == lent)
    (tmp_path / "footage/a.mp4").unlink()
    for lender, chosen, voice in ((first, False, second.id), (second, False, None), (second, True, second.id)):
        lender.chosen = chosen
        assert update() == voice
    assert (out / f"videos/{own.id}.mp4").read_bytes() == video


@pytest.mark.parametrize("revision", [1, 2])
def test_an_image_has_the_licence_of_its_clip_also_after_a_correction(tmp_path, footage, revision):
    def export_with(*licences):
        rows = pq.read_table(ledger_path(dataset, 0))
        labels = {row["clip_id"]: row | {"licence": each} for row, each in zip(rows.to_pylist(), licences, strict=True)}
        amend_dataset(dataset, {0: labels}, pa.schema({"clip_id": pa.string(), "part": pa.int64()}).empty_table(), ())
        if revision == 1:  # Such an export may mix licences although the dataset has never changed.
            DatasetRecord.load(dataset).model_copy(update={"history": ()}).save(dataset)
        return {row["source_key"]: row["reference_source"] for row in export(dataset)[0].values()}

    dataset, out = dataset_of(tmp_path, footage, [*map(Sample, "abc")]), tmp_path / "out"
    first = export_with("CC0-1.0", "CC0-1.0", "CC-BY-NC-4.0")
    assert first == {"a": "b", "b": "a", "c": "c"}
    read_record(out).model_copy(update={"revision": revision}).write(out / "export.json")
    second = export_with("CC0-1.0", "CC-BY-NC-4.0", "CC-BY-NC-4.0")
    assert second == {"a": "a", "b": "c", "c": "c"}
    assert read_record(out).revision == EXPORT_REVISION
    assert prepare(dataset, out, "folder", ExportOptions(9)).finished
