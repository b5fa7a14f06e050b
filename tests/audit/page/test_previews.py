import io
import shutil
from collections.abc import Iterator
from pathlib import Path

import av
import cv2
import numpy as np
import pytest
from playwright.sync_api import Browser

from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.page import write_page
from faceloom.audit.page.previews import Preview, make_sample_preview, make_source_previews
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.curated_source import CuratedSource
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.landmarks.record import quantise
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.shards.video import encode_video
from tests.audit.page.absent_models import without_models
from tests.browser import visiting
from tests.curation.datasets import blank_sample, write_dataset
from tests.videos import numbered, write

JPEG = b"\xff\xd8\xff"
GREY = 90
VIDEOS = "[...document.querySelectorAll('video')]"


def kept_preview(dataset: Path, clip_id: str, text_boxes: list[float] | None = None) -> Preview:
    return make_sample_preview(SampleFieldReader(dataset), 0, clip_id, text_boxes)


def source_previews(clips: list[Clip], text_boxes: dict[str, list[float]]) -> Iterator[Preview]:
    return make_source_previews([(CuratedSource(clip), clip, text_boxes.get(clip.clip_id)) for clip in clips])


def frames_of(preview: Preview) -> np.ndarray:
    assert preview.video is not None, preview.note
    with av.open(io.BytesIO(preview.video)) as container:
        return np.stack([frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)])


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("previews")


@pytest.fixture(scope="module")
def talk(folder: Path) -> Path:
    """30 s at 25 fps; each frame tells its second in the grey of a corner."""
    return write(folder / "talk.mp4", [numbered(i // 25, 96, 128) for i in range(750)])


def clip(path: Path, t0_s: float = 0.0, t1_s: float | None = None) -> Clip:
    return Clip("set", path.name, str(path), t0_s, t1_s)


@pytest.fixture(scope="module")
def dataset(folder: Path, talk: Path) -> Path:
    """A kept clip, grey with the nose tip in its middle, and two rejected ones, of which one lost its source."""
    kept, long, gone = Clip("set", "kept.mp4", "/kept.mp4"), clip(talk), Clip("set", "gone.mp4", "/nowhere/gone.mp4")
    points = np.full((FRAMES, 478, 3), -0.4, np.float32)
    points[:, 4, :2] = 0.5
    sample = blank_sample(kept) | {
        "video.mp4": encode_video([np.full((HEIGHT, WIDTH, 3), GREY, np.uint8)] * FRAMES, 12),
        "landmarks.u16.npy": quantise(points),
        "face.jpg": JPEG,
        "reference.jpg": JPEG,
    }
    sample["meta.json"] |= {"source_wh": [WIDTH, HEIGHT], "crop_xywh": [0.0, 0.0, float(WIDTH), float(HEIGHT)]}
    decisions = [
        Decision(kept, Kept()),
        Decision(long, Rejected("motion", 0.5, 1.0)),
        Decision(gone, Rejected("yaw", 50, 45)),
    ]
    write_dataset(folder / "set", [decisions], {kept: sample})
    return folder / "set"


def test_a_kept_clip_is_shown_from_its_sample_with_its_landmarks(dataset: Path):
    frames = frames_of(kept_preview(dataset, Clip("set", "kept.mp4", "/kept.mp4").clip_id))
    assert frames.shape[1:] == (160, 240, 3)
    assert 24 <= len(frames) <= 36
    assert frames[:, 80, 120].min() > GREY + 40  # the white dot of the nose
    assert np.abs(frames[:, 20, 20].astype(int) - GREY).max() < 12


def test_text_has_a_frame_around_it(dataset: Path, of_sources: dict[str, Preview]):
    kept = kept_preview(dataset, Clip("set", "kept.mp4", "/kept.mp4").clip_id, [0.25, 0.75, 0.75, 0.875])
    for preview, x0, y0, x1, y1 in ((kept, 60, 120, 180, 140), (of_sources["whole"], 21, 16, 107, 48)):
        picture = frames_of(preview)[0].astype(int)
        blue = picture[..., 2] - picture[..., 1]  # the frame is pink, and the pictures are grey and red
        across, down = blue[:, x0 + 10 : x1 - 9].mean(axis=1), blue[y0 + 6 : y1 - 5].mean(axis=0)
        np.testing.assert_allclose(
            [np.argmax(across[: y0 + 8]), np.argmax(across[y1 - 8 : y1 + 8]) + y1 - 8], [y0, y1], atol=2
        )
        np.testing.assert_allclose(
            [np.argmax(down[: x0 + 8]), np.argmax(down[x1 - 8 : x1 + 8]) + x1 - 8], [x0, x1], atol=2
        )
        assert across.max() > 40 + across[(y0 + y1) // 2]


def test_a_damaged_shard_gives_the_reason_in_place_of_the_picture(dataset: Path, tmp_path: Path):
    dataset = Path(shutil.copytree(dataset, tmp_path / "set"))
    tar = dataset / "shards" / "part-00000.base.tar"
    tar.write_bytes(tar.read_bytes()[:2000])
    preview = kept_preview(dataset, Clip("set", "kept.mp4", "/kept.mp4").clip_id)
    assert preview.video is None
    assert "truncated" in preview.note
    assert "does not list" in kept_preview(dataset, "0" * 16).note


@pytest.fixture(scope="module")
def of_sources(talk: Path, folder: Path) -> dict[str, Preview]:
    """What becomes of sources good and bad, made in one go."""
    (folder / "text.mp4").write_text("no video at all")
    (folder / "empty.mp4").touch()
    clips = {name: clip(folder / f"{name}.mp4") for name in ("text", "empty", "absent")}
    clips |= {"outside": clip(talk, 99.0), "whole": clip(talk), "its end": clip(talk, 20.0)}
    with without_models(folder):
        text_boxes = {clips["whole"].clip_id: [0.1, 0.1, 0.5, 0.3]}
        return dict(zip(clips, source_previews(list(clips.values()), text_boxes), strict=True))


@pytest.mark.parametrize(("name", "middle_s"), [("whole", 15), ("its end", 25)])
def test_a_source_is_shown_from_the_middle_of_its_span(of_sources: dict[str, Preview], name: str, middle_s: int):
    frames = frames_of(of_sources[name])
    assert frames.shape == (30, 160, 214, 3)
    shown = [(np.median(frame[100:150, 130:200]) - 8) / 6 for frame in frames]
    assert middle_s - 2.5 < min(shown) <= max(shown) < middle_s + 2.5


def test_without_the_landmarker_a_preview_says_how_to_get_it(of_sources: dict[str, Preview]):
    assert "faceloom models fetch face_landmarker" in of_sources["whole"].note


@pytest.mark.parametrize(
    ("name", "says"),
    [
        ("text", "MP4 index"),
        ("empty", "zero bytes"),
        ("absent", "no longer exists"),
        ("outside", "outside the video"),
    ],
)
def test_a_bad_source_leaves_its_reason_in_place_of_the_picture(of_sources: dict[str, Preview], name: str, says: str):
    assert of_sources[name].video is None
    assert says in of_sources[name].note


def test_every_face_of_a_source_has_its_landmarks(man: np.ndarray, task_file: Path, tmp_path: Path):
    two = np.concatenate([man[:12], man[:12, :, ::-1]], axis=2)
    write(tmp_path / "two.mp4", list(two))
    (drawn,) = (frames_of(preview) for preview in source_previews([clip(tmp_path / "two.mp4")], {}))
    height, width = drawn.shape[1:3]
    bare = np.stack([cv2.resize(frame, (width, height), interpolation=cv2.INTER_AREA) for frame in two])
    changed = np.abs(drawn[:4].astype(int) - bare[:4]).max(axis=-1) > 60
    assert changed[..., : width // 2].sum() > 100
    assert changed[..., width // 2 :].sum() > 100


@pytest.fixture(scope="module")
def page(dataset: Path, folder: Path) -> Path:
    file = folder / "audit.html"
    with without_models(folder):
        written = write_page(dataset, file, review=1)
    assert written.previews == 2
    return file


def test_previews_play_until_they_are_paused(browser: Browser, page: Path):
    with visiting(browser) as visit:
        visit.open(page)
        visit.page.locator(".examples").scroll_into_view_if_needed()
        visit.wait_for(f"{VIDEOS}.length === 2 && {VIDEOS}.every(video => video.currentTime > 0.2)")
        first = visit.page.locator(".preview").first
        assert first.get_attribute("aria-label") == "Pause the preview of kept.mp4"
        first.click()
        assert visit.page.evaluate(f"{VIDEOS}.map(video => video.paused)") == [True, False]
        visit.page.get_by_role("button", name="Pause previews").click()
        assert visit.page.evaluate(f"{VIDEOS}.map(video => video.paused)") == [True, True]
        assert "/nowhere/gone.mp4 no longer exists" in visit.page.locator(".example .gone").inner_text()


def test_previews_start_paused_for_who_wants_less_motion(browser: Browser, page: Path):
    with visiting(browser, reduced_motion="reduce") as visit:
        visit.open(page)
        visit.page.locator(".examples").scroll_into_view_if_needed()
        visit.wait_for("document.querySelector('video').readyState >= 2")
        assert visit.page.evaluate(f"{VIDEOS}.map(video => video.paused)") == [True, True]
        visit.page.locator(".preview").first.press("Enter")
        visit.wait_for("document.querySelector('video').currentTime > 0.2")
