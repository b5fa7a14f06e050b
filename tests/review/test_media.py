"""The videos and stills of the review page, from sources whose frames say which they are, and whose sound clicks."""

import asyncio
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from fractions import Fraction
from pathlib import Path

import av
import cv2
import numpy as np
import psutil
import pyarrow as pa
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.selection.trim_bounds import TrimBounds
from faceloom.errors import UserError
from faceloom.exports.record import read_record
from faceloom.exports.targets.target import ASIDE
from faceloom.review.media import media as media_module
from faceloom.review.media import renderer
from faceloom.review.media import worker as media_worker
from faceloom.review.media.jobs import MediaFile, MediaItem, MediaRequest
from faceloom.review.media.media import MediaService
from faceloom.review.trim_editor import TrimTarget
from faceloom.shards.dataset import ledger_path
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE
from faceloom.shards.schema import FRAMES
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.shards.side_tables.people import EMBEDDING_COLUMNS, EMBEDDINGS_TABLE
from faceloom.shards.side_tables.receipts import file_key, key_of
from tests import recordings, videos
from tests.curation.datasets import write_dataset
from tests.exports.numbered_footage import numbered
from tests.review import clicking_footage
from tests.review.clicking_footage import (
    CLICK_S,
    FACE,
    GREEN,
    REJECTED,
    START_S,
    at,
    click_s,
    exported,
    packets,
    picture,
    take_down,
    write_rejected,
    write_sample,
)

talk = clicking_footage.talk


@pytest.fixture
def source(talk, tmp_path):
    return Path(shutil.copy(talk, tmp_path))


@pytest.fixture
def make(tmp_path):
    """What a worker does, in this process: a path, or the reason why there is none."""

    def made(kind, item):
        folder = Path(tempfile.mkdtemp(dir=tmp_path))
        result = renderer.make_media_file(MediaRequest(tmp_path / "dataset", tmp_path / "export", kind, item, folder))
        return result.path if isinstance(result, MediaFile) else result

    return made


def pictures(path):
    """The times of the frames, and the frames."""
    with av.open(str(path)) as container:
        return tuple(zip(*((f.time, f.to_ndarray(format="rgb24")) for f in container.decode(video=0)), strict=True))


# Samples


def test_an_exported_clip_with_sound_is_shown_as_it_is_also_when_it_is_set_aside(tmp_path, source, make):
    item = write_sample(tmp_path / "dataset", source)
    file = videos.write(exported(tmp_path, item, frames=5), [videos.numbered(0)] * 5, sound=videos.clicks(0.2, [0.1]))
    assert make("video", item) == file
    aside = tmp_path / "export" / ASIDE / file.relative_to(tmp_path / "export")
    aside.parent.mkdir(parents=True)
    file.rename(aside)
    assert make("video", item) == aside


@pytest.mark.parametrize(
    ("meta", "frames", "expected_s"),
    [
        ({}, 17, CLICK_S - START_S),
        ({"audio_moved_ms": 120}, 17, CLICK_S - START_S + 0.12),
        ({"longer": {"pts_s": [0.2, 4.8]}}, 69, CLICK_S - 0.2),
    ],
)
def test_a_silent_export_gets_the_sound_of_its_time_beside_the_same_pictures(
    tmp_path, source, make, meta, frames, expected_s, monkeypatch
):
    monkeypatch.setattr("faceloom.exports.plan.window_seconds", lambda _: 5.0)
    item = write_sample(tmp_path / "dataset", source, meta=meta)
    file = exported(tmp_path, item, frames=frames)
    shown = make("video", item)
    assert packets(shown) == packets(file)
    assert click_s(shown) == at(expected_s)
    still = picture(make("still", item))
    assert still.shape == (267, 400, 3)
    assert np.abs(still - cv2.resize(pictures(file)[1][0], (400, 267), interpolation=cv2.INTER_AREA)).mean() < 2


def test_the_audio_file_of_an_export_is_heard_with_the_frames_that_it_belongs_to(tmp_path, source, make):
    item = write_sample(tmp_path / "dataset", source)
    file = exported(tmp_path, item, "diffsynth:s2v")
    assert read_record(tmp_path / "export").target.delay
    source.unlink()
    shown = make("video", item)
    assert packets(shown) == packets(file)
    assert click_s(shown) == at(CLICK_S - START_S)


@pytest.mark.parametrize("fate", ["gone", "replaced", "damaged"])
def test_without_its_source_an_export_has_the_sound_of_its_sample(tmp_path, source, make, fate):
    item = write_sample(tmp_path / "dataset", source)
    exported(tmp_path, item)
    source.unlink()
    if fate == "replaced":
        videos.write(source, [videos.numbered(0)] * 50, sound=videos.clicks(2, [0.5]))
    elif fate == "damaged":
        source.write_bytes(b"no video")
    assert click_s(make("video", item)) == at(1.0)


def test_without_any_sound_the_export_is_shown_silent(tmp_path, source, make):
    item = write_sample(tmp_path / "dataset", source, heard=False)
    file = exported(tmp_path, item)
    source.unlink()
    assert make("video", item) == file


@pytest.mark.parametrize("heard", [True, False])
def test_a_sample_that_is_not_exported_is_shown_from_its_tar(tmp_path, source, make, heard):
    item = write_sample(tmp_path / "dataset", source, heard=heard)
    shown = make("video", item)
    assert [videos.number_of(frame) for frame in pictures(shown)[1][:40]] == [*range(40)]
    assert click_s(shown) == at(1.0 if heard else CLICK_S - START_S)
    assert videos.number_of(picture(make("still", item))) == 0


@pytest.mark.parametrize(
    "how",
    [
        {"codec": "mpeg4"},
        {"pixel_format": "yuv444p"},
        {"options": {"crf": "0"}},
        {"sound_codec": "ac3"},
    ],
)
def test_what_browsers_do_not_play_is_converted(tmp_path, source, make, how):
    item = write_sample(tmp_path / "dataset", source)
    frames = [videos.numbered(number) for number in range(25)]
    file = videos.write(exported(tmp_path, item, frames=5), frames, sound=videos.clicks(1, [0.6]), **how)
    shown = make("video", item)
    with av.open(str(shown)) as container:
        video, audio = (stream.codec_context for stream in container.streams)
        assert (video.name, video.pix_fmt, audio.name) == ("h264", "yuv420p", "aac")
        assert "4:4:4" not in video.profile
    greys, expected = ([np.median(frame[28:, 36:]) for frame in pictures(each)[1]] for each in (shown, file))
    assert greys == pytest.approx(expected, abs=4)  # a frame is 6 levels from the next
    assert click_s(shown) == at(0.6)


@pytest.mark.parametrize("linked", ["file", "folder"])
def test_a_link_that_leads_out_of_the_export_is_not_followed(tmp_path, source, make, linked):
    item = write_sample(tmp_path / "dataset", source)
    file = exported(tmp_path, item, frames=5)
    link = file if linked == "file" else file.parent
    link.symlink_to(link.rename(tmp_path / "elsewhere"))
    for kind in ("video", "still"):
        assert "a link that points outside the export" in make(kind, item)


def test_only_the_ledger_leads_to_files_and_damage_is_named(tmp_path, source, make):
    item = write_sample(tmp_path / "dataset", source)
    file = exported(tmp_path, item, frames=5)
    shutil.copy(file, file.with_stem("other"))
    for unknown in (
        MediaItem(0, "other"),
        MediaItem(0, "../../talk"),
        MediaItem(1, item.clip_id),
        MediaItem(0, str(source), 0.0, 1.0),
    ):
        assert "not in the dataset" in make("video", unknown)
    file.write_bytes(file.read_bytes()[:100])
    assert "is truncated" in make("video", item)
    file.unlink()
    next((tmp_path / "dataset/shards").glob("*.tar")).write_bytes(b"")
    assert "video.mp4 is truncated" in make("still", item)


# Stretches


@pytest.mark.parametrize("name", ["a.mp4", "a.mkv", "late.ts", "joined.ts"])
def test_a_stretch_has_the_frames_and_the_sound_of_its_time(tmp_path, make, name):
    source, frames = tmp_path / name, [videos.numbered(number) for number in range(40)]
    if name == "joined.ts":
        first = recordings.piece(source, frames[:15], sound=videos.clicks(0.6, []))
        source.write_bytes(first + recordings.piece(source, frames[15:], sound=videos.clicks(1, [0.2])))
    else:
        recordings.piece(source, frames, 7 if name == "late.ts" else 0, sound=videos.clicks(1.6, [0.8]))
    item = MediaItem(0, write_rejected(tmp_path / "dataset", source), 0.4, 1.24)
    shown = make("video", item)
    times_s, frames = pictures(shown)
    numbers = [videos.number_of(frame) for frame in frames]
    assert numbers == [*range(10, 31)]
    assert click_s(shown) == at(times_s[numbers.index(20)])
    assert videos.number_of(picture(make("still", item))) == 20


def test_of_a_long_stretch_the_middle_is_shown_at_its_own_speed(tmp_path, make):
    frames = [videos.numbered(number // 25) for number in range(750)]
    source = videos.write(tmp_path / "long.mp4", frames, sound=videos.clicks(30, [15], 8000), sound_rate=8000)
    # An old ledger has no stretches: the row's own time is shown.
    shown = make("video", MediaItem(0, write_rejected(tmp_path / "dataset", source)))
    times_s, frames = pictures(shown)
    assert len(frames) == 250
    assert [videos.number_of(frame) for frame in frames] == [int(5 + time_s + 1e-6) for time_s in times_s]
    assert click_s(shown) == at(10)


def test_a_stretch_is_upright_undistorted_and_small_with_a_box_round_its_face(tmp_path, make):
    frames = [recordings.disc((720, 576), aspect=64 / 45)] * 3
    source = videos.rotate(videos.write(tmp_path / "dv.mp4", frames, sample_aspect=Fraction(64, 45)), 90)
    clip_id = write_rejected(tmp_path / "dataset", source)
    plain = pictures(make("video", MediaItem(0, clip_id, 0.0, 0.12)))[1][0]
    assert plain.shape == (640, 360, 3)
    assert recordings.roundness(plain) == pytest.approx(1, abs=0.02)
    boxed = MediaItem(0, clip_id, 0.0, 0.12, FACE)
    for frame in (*pictures(make("video", boxed))[1], picture(make("still", boxed))):
        rows, columns = np.nonzero(frame[..., 0].astype(int) - frame[..., 2] > 80)
        corners = np.array([columns.min(), rows.min(), columns.max(), rows.max()]) / (frame.shape[1::-1] * 2)
        assert corners == pytest.approx(FACE, abs=0.015)
        assert len(rows) < 0.03 * frame.shape[0] * frame.shape[1]


@pytest.mark.parametrize("has_detector", [True, False])
def test_a_separate_audio_file_is_heard_with_stretches_and_exports(tmp_path, source, make, monkeypatch, has_detector):
    def missing(_):
        raise UserError("the model is missing")

    if not has_detector:
        monkeypatch.setattr("faceloom.review.media.sound.load_speech_finder", missing)
    audio = videos.write_sound(tmp_path / "microphone.m4a", videos.clicks(5, [1.2]))
    clip_id = write_rejected(tmp_path / "dataset", source, {"voice": {"find": True}}, audio_path=str(audio))
    assert click_s(make("video", MediaItem(0, clip_id, 0.6, 1.6))) == at(0.6)
    shutil.rmtree(tmp_path / "dataset")
    meta = {"audio_from_file": True, "audio_file_bytes": audio.stat().st_size}
    item = write_sample(tmp_path / "dataset", source, meta=meta, audio_path=str(audio))
    exported(tmp_path, item)
    assert click_s(make("video", item)) == at(1.2 - START_S)


@pytest.mark.parametrize("face", [(0.45, 0.4, 0.55, 0.6), (0.9, 0.0, 1.0, 0.2)])
def test_a_portrait_shows_the_face_in_the_middle_of_its_time(tmp_path, make, face):
    frames = np.zeros((21, 200, 400, 3), np.uint8)
    x0, y0, x1, y1 = (np.array(face) * [400, 200, 400, 200]).round().astype(int)
    frames[10, y0:y1, x0:x1] = 255
    clip_id = write_rejected(tmp_path / "dataset", videos.write(tmp_path / "a.mp4", list(frames)))
    portrait = picture(make("portrait", MediaItem(0, clip_id, 0.2, 0.64, face)))
    assert portrait.shape == (160, 160, 3)
    rows, columns = np.nonzero(portrait[..., 1] > 128)
    assert [np.ptp(rows), np.ptp(columns)] == pytest.approx([100, 100], abs=3)


def test_a_portrait_of_somebody_who_moves_is_taken_where_the_analysis_saw_them_best(tmp_path, make):
    frames = np.zeros((21, 200, 400, 3), np.uint8)
    frames[3, 80:120, 300:340] = 255
    root = tmp_path / "dataset"
    clip_id = write_rejected(root, videos.write(tmp_path / "a.mp4", list(frames)))
    face_tracks = [
        {"clip_id": clip_id, "face": [0.0, 0.0, 0.1, 0.2], "best_s": 0.2, "best_box": [0.0, 0.0, 0.1, 0.2]},
        {"clip_id": clip_id, "face": [*FACE], "best_s": 0.12, "best_box": [0.75, 0.4, 0.85, 0.6]},
    ]
    table = pa.Table.from_pylist(face_tracks, pa.schema({"clip_id": pa.string(), **EMBEDDING_COLUMNS}))
    write_analysis(root, 0, [{EMBEDDINGS_TABLE: table}], ledger_path(root, 0).read_bytes())
    assert picture(make("portrait", MediaItem(0, clip_id, 0.0, 0.8, FACE)))[35:125, 35:125].min() > 200
    assert picture(make("portrait", MediaItem(0, clip_id, 0.4, 0.8, FACE))).max() < 20


def test_a_source_that_cannot_be_shown_says_why_and_a_sample_stands_in_for_a_portrait(tmp_path, source, make):
    clip_id = write_sample(tmp_path / "dataset", source).clip_id
    assert "ends at 5.0 s" in make("video", MediaItem(0, clip_id, 6.0, 7.0))
    face_track, other = MediaItem(0, clip_id, 0.0, 5.0, FACE), MediaItem(0, clip_id, 0.0, 5.0, (0.7, 0.2, 0.9, 0.6))
    source.write_bytes(source.read_bytes()[:2000])
    assert "truncated" in make("still", face_track)
    source.unlink()
    assert make("video", face_track) == make("portrait", other) == f"the source video {source} no longer exists"
    assert np.abs(picture(make("portrait", face_track)) - GREEN).max() < 4


@pytest.mark.parametrize("trace", ["file", "closed", "stretch", "lost sample"])
def test_a_source_of_which_something_was_taken_down_shows_only_its_samples(tmp_path, source, make, trace):
    stretches = {
        "stretch": [Stretch(1, 4.5, 5.0, "unused", TAKEN_DOWN_RULE)],
        "lost sample": [Stretch(1, 0.0, 4.0, "kept", sample="0" * 16)],
    }
    item = write_sample(tmp_path / "dataset", source, stretches=stretches.get(trace))
    if trace not in stretches:
        take_down(tmp_path / "dataset", file_key(str(source)) if trace == "file" else key_of("closed", "set/talk"))
    for kind in ("video", "still", "portrait"):
        assert "takedown" in make(kind, MediaItem(0, item.clip_id, 0.0, 0.4, FACE))
        assert make(kind, item).is_file()
    for kind in ("footage", "scene"):
        assert "takedown" in make(kind, MediaItem(0, item.clip_id, 0.0, 5.0))


def test_a_takedown_whose_receipt_names_no_file_also_withholds_the_other_pieces_of_its_source(tmp_path, source, make):
    first, second = (Clip("set", "talk", str(source), t0_s, t0_s + 2) for t0_s in (0, 2))
    blanked = Decision(second, REJECTED, stretches=[Stretch(0, 2.0, 4.0, "unused", TAKEN_DOWN_RULE)])
    write_dataset(tmp_path / "dataset", [[Decision(first, REJECTED)], [blanked]], {})
    take_down(tmp_path / "dataset", key_of("track", "0" * 16))
    assert "takedown" in make("still", MediaItem(0, first.clip_id, 0.0, 1.0))


def test_the_editor_shows_a_whole_take_and_a_rejected_span_only_its_middle(tmp_path, make):
    source = videos.write(tmp_path / "long.mp4", [numbered(number) for number in range(80)], rate=2)
    clip_id = write_rejected(tmp_path / "dataset", source)
    bounds = TrimBounds.from_span(0, 40, BuildRecipe("folder", {"frames": "take"}).make_config())
    row = {"part": 0, "clip_id": clip_id, "dataset": "set", "source_key": "talk", "t0_s": 5, "t1_s": 35, "face": FACE}
    footage = TrimTarget(False, row, bounds, 1 / 12, None, [], None, []).get_surrounding_footage(None)
    assert json.loads(make("scene", footage).read_text())["shown_s"] == pytest.approx([1, 39], abs=0.5)
    for kind, seconds in (("footage", 38), ("video", 20)):
        assert len(pictures(make(kind, footage))[0]) == pytest.approx(2 * seconds, abs=1)


# The processes, the queue and the cache


@pytest.fixture
def temporary(tmp_path, monkeypatch):
    (folder := tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    return folder


def run(tmp_path, scenario):
    """In a thread, because Playwright may have a loop running in this one."""

    async def main():
        media = MediaService(tmp_path / "dataset", tmp_path / "export")
        try:
            return await scenario(media)
        finally:
            await media.close()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, main()).result()


@pytest.fixture
def jobs(monkeypatch, temporary):
    """Those that were done, in order: by two workers, and in this process."""
    done = []

    async def do(_, job):
        done.append((job.kind, job.item))
        await asyncio.sleep(0)
        return renderer.make_media_file(job)

    monkeypatch.setattr(media_worker.MediaWorker, "run_request", do)
    monkeypatch.setattr("faceloom.review.media.media.cores", lambda: 1)
    return done


def test_a_frame_that_gave_no_still_is_shown_at_its_time(tmp_path, source, make):
    item = MediaItem(0, write_rejected(tmp_path / "dataset", source), 2.0, 2.0)
    large, still = (videos.number_of(picture(make(kind, item).read_bytes())) for kind in ("large", "still"))
    assert large == still > 0


def test_videos_go_first_nothing_is_made_twice_and_nothing_that_nobody_waits_for(tmp_path, source, jobs):
    clip_id = write_rejected(tmp_path / "dataset", source)
    items = [MediaItem(0, clip_id, start_s, start_s + 0.2) for start_s in (0.0, 1.0, 2.0, 3.0, 4.0)]

    async def scenario(media):
        stills = [asyncio.create_task(media.get_thumbnail(item)) for item in (*items, items[3], items[4])]
        video = asyncio.create_task(media.get_video(items[0]))
        await asyncio.sleep(0)
        for left in (2, 3):  # a second request still waits for the fourth
            stills[left].cancel()
        await asyncio.wait([*stills, video])
        assert stills[4].result() == stills[6].result() != stills[5].result() == await media.get_thumbnail(items[3])
        assert await media.get_video(items[0]) == video.result()

    run(tmp_path, scenario)
    assert jobs == [("video", items[0]), *(("still", items[number]) for number in (0, 1, 3, 4))]


def test_the_cache_follows_the_export_and_takedowns(tmp_path, source, jobs):
    item = write_sample(tmp_path / "dataset", source)

    async def scenario(media):
        assert picture(await media.get_thumbnail(item)).shape == (48, 64, 3)
        file = exported(tmp_path, item, frames=5)
        assert picture(await media.get_thumbnail(item)).shape == (267, 400, 3)
        videos.write(file, [videos.numbered(7)] * 2)
        assert videos.number_of(picture(await media.get_thumbnail(item))) == 7
        await media.get_thumbnail(item)
        take_down(tmp_path / "dataset", key_of("clip", item.clip_id))
        with pytest.raises(UserError, match="taken down"):
            await media.get_thumbnail(item)

    run(tmp_path, scenario)
    assert len(jobs) == 4


def test_the_cache_is_private_and_keeps_only_what_was_used_last(tmp_path, source, jobs, temporary, monkeypatch):
    monkeypatch.setattr(media_module, "MAX_CACHE_BYTES", 50_000)
    clip_id = write_rejected(tmp_path / "dataset", source)
    before = set((tmp_path / "dataset").rglob("*"))

    async def scenario(media):
        paths = [await media.get_video(MediaItem(0, clip_id, start_s, start_s + 0.1)) for start_s in (1, 2, 1, 3)]
        assert [path.exists() for path in paths] == [True, False, True, True]
        assert set(temporary.rglob("*.mp4")) == {paths[0], paths[3]}
        assert not paths[0].parent.stat().st_mode & 0o077
        shutil.rmtree(paths[0].parents[1])  # as when the system clears temporary files
        assert (await media.get_video(MediaItem(0, clip_id, 1, 1.1))).is_file()

    run(tmp_path, scenario)
    assert set((tmp_path / "dataset").rglob("*")) == before


@pytest.mark.usefixtures("_fresh_interpreters")
def test_a_process_that_hangs_or_dies_costs_one_item_and_none_is_left(tmp_path, source, temporary, monkeypatch):
    clip_id = write_rejected(tmp_path / "dataset", source)
    first, second, third = (MediaItem(0, clip_id, start_s, start_s + 0.2) for start_s in (0.0, 1.0, 2.0))
    others = set(psutil.Process().children())

    def processes():
        return set(psutil.Process().children()) - others

    async def started(request):
        task = asyncio.create_task(request)
        while not processes():
            await asyncio.sleep(0)
        return task, *processes()

    async def scenario(media):
        assert not processes()
        task, process = await started(media.get_thumbnail(first))
        process.kill()
        with pytest.raises(UserError, match="decoder crashed"):
            await task
        await media.get_thumbnail(first)
        (process,) = processes()
        await media.get_video(first)
        assert processes() == {process}
        os.kill(process.pid, signal.SIGSTOP)
        with monkeypatch.context() as patch:
            patch.setattr(media_worker, "DEADLINE_S", 0.01)
            with pytest.raises(UserError, match="took more than"):
                await media.get_thumbnail(second)
        assert not processes()
        task, _ = await started(media.get_thumbnail(third))
        await media.close()
        for request in (task, media.get_thumbnail(first)):
            with pytest.raises(UserError, match="has ended"):
                await request

    run(tmp_path, scenario)
    assert not processes()
    assert not list(temporary.glob("faceloom-*/*"))


def test_the_server_imports_no_decoder():
    code = (
        "import sys, faceloom.review.media.media; print(sorted({'av', 'cv2', 'ray', 'pyarrow'} & sys.modules.keys()))"
    )
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "[]\n"


def test_a_browser_plays_and_seeks_the_videos_with_their_sound(tmp_path, source, make, visit):
    item = write_sample(tmp_path / "dataset", source)
    files = [make("video", item), make("video", MediaItem(0, item.clip_id, 0.2, 1.4, FACE))]
    exported(tmp_path, item)
    files.append(make("video", item))
    page = tmp_path / "page.html"
    page.write_text("<html data-ready>" + "".join(f'<video src="{file.as_uri()}"></video>' for file in files))
    visit.open(page)
    visit.page.click("html")  # browsers play sound only after a gesture
    every = "[...document.querySelectorAll('video')].every(video => {})".format
    visit.page.evaluate("Promise.all([...document.querySelectorAll('video')].map(video => video.play()))")
    visit.wait_for(every("video.webkitAudioDecodedByteCount > 0 && video.webkitDecodedFrameCount > 3"))
    visit.page.evaluate(every("(video.pause(), video.currentTime = 0.9)"))
    visit.wait_for(every("!video.seeking && !video.error && Math.abs(video.currentTime - 0.9) < 0.001"))
    durations_s = visit.page.evaluate("[...document.querySelectorAll('video')].map(video => video.duration)")
    assert durations_s == pytest.approx([FRAMES / 12, 1.2, 17 / 16], abs=0.03)
