"""Photos for ``--person`` as people have them, and all that a build refuses of ``--person`` before any work."""

import shutil

import numpy as np
import pytest
from PIL import Image

import faceloom
from faceloom.builder import setup as _setup
from faceloom.errors import UserError
from faceloom.people.photos import read_photos
from faceloom.video.frame_reader import FrameReader
from faceloom.video.probe import probe
from tests import fetched

BARE = {"flow.model": "none", "face.encoder": "none"}


def frame_of(video, number=0):
    (frame,) = FrameReader(probe(str(fetched.model(f"demo/{video}.mp4")))).frames([number])
    return Image.fromarray(frame)


@pytest.fixture(scope="module")
def astronaut():
    return Image.open(fetched.model("demo/astronaut.png")).convert("RGB")


def test_every_kind_of_file_gives_the_same_face(astronaut, tmp_path):
    exif = Image.Exif()
    exif[0x0112] = 6
    far = Image.new("RGB", (1600, 1600), "grey")
    far.paste(astronaut, (600, 100))
    astronaut.save(tmp_path / "0.png")
    astronaut.rotate(90).save(tmp_path / "PHONE.JPG", exif=exif)
    astronaut.convert("RGBA").save(tmp_path / "alpha.png")
    astronaut.convert("CMYK").save(tmp_path / "print.jpg")
    astronaut.save(tmp_path / "web.webp")
    Image.fromarray(np.asarray(astronaut.convert("L"), np.uint16) * 257).save(tmp_path / "grey16.png")
    astronaut.resize((4200, 4200)).save(tmp_path / "huge.jpg")
    astronaut.crop((176, 68, 272, 176)).save(tmp_path / "only_face.png")
    far.save(tmp_path / "far.jpg")
    frame_of("woman").save(tmp_path / "z.jpg")
    (clean, *same, other), _ = read_photos(sorted(tmp_path.iterdir()), "dlib")
    distances = {each.path.name: np.linalg.norm(each.embedding - clean.embedding) for each in same}
    assert max(distances.values()) < 0.3, distances
    assert np.linalg.norm(other.embedding - clean.embedding) > 0.6


@pytest.fixture
def planned(tmp_path, monkeypatch):
    """Runs a build until it would curate, and returns its settings of people."""
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(_setup, "connect", lambda *_: None)
    shutil.copy(fetched.model("demo/man.mp4"), tmp_path)
    (tmp_path / "list.csv").write_text("path,person_id\nman.mp4,Anna\n")

    def runner(plan, *_):
        plan.record.save(plan.out)
        raise StopIteration(plan.config.people)

    def build(person, quiet=True, **settings):
        try:
            faceloom.build("list.csv", "out", person=person, settings=BARE | settings, quiet=quiet)
        except StopIteration as stopped:
            return stopped.value

    monkeypatch.setattr("faceloom.curation.run.Runner", runner)
    return build


def test_what_cannot_be_meant_is_refused_before_any_work(planned, astronaut, tmp_path):
    for folder in ("bad", "two", "empty"):
        (tmp_path / folder).mkdir()
    astronaut.crop((300, 250, 512, 512)).save("bad/helmet.png")
    frame_of("two_men").save("bad/both.jpg")
    (tmp_path / "bad/broken.HEIC").write_bytes(b"\0\0\0\x18ftypheic")
    astronaut.save("two/a.jpg")
    frame_of("woman").save("two/b.jpg")
    for person, message in (
        ("bad", r"both.jpg shows 2 faces; crop.*\n.*broken.HEIC cannot be read.*\n.*helmet.png shows no face"),
        ("two", "several people, such as [ab].jpg and [ab].jpg"),
        ("empty", "has no photos"),
        ("two/c.jpg", "not a file, a name"),
        ("ana", "the closest match is Anna"),
        (["all", "Anna"], "cannot be combined"),
    ):
        with pytest.raises(UserError, match=message):
            planned(person)
    with pytest.raises(UserError, match=r"requires people\.find"):
        planned("Anna", **{"people.find": False})
    assert not (tmp_path / "out").exists()


def test_a_build_goes_on_only_with_the_photos_that_it_was_begun_with(planned, astronaut, tmp_path, capsys):
    (tmp_path / "her").mkdir()
    astronaut.save("her/1.JPG")
    astronaut.save("her/2.webp")
    frame_of("woman").save("her/stray.png")
    for name in ("._1.JPG", "1.txt"):
        (tmp_path / "her" / name).write_text("no picture")
    begun = planned("her", quiet=False)
    assert "stray.png was ignored, because it seems to show a different person" in capsys.readouterr().err
    assert len(begun.photos) == len(begun._faces) == 3

    astronaut.save("her/later.png")
    assert planned(["her", "Anna"]) == begun
    for person in ((), "her/later.png", "all"):
        with pytest.raises(UserError, match="new folder, with --reuse out"):
            planned(person)


@pytest.mark.parametrize(("more", "settings"), [(["Anna"], {}), ([], {"people.max_photo_distance": None})])
def test_nobody_is_skipped_if_not_all_are_known_by_photos(planned, astronaut, more, settings):
    astronaut.save("her.jpg")
    people = planned(["her.jpg", *more], **settings)
    assert (people.photos, people.max_photo_distance) == ((), None)


def test_a_face_from_the_side_is_refused(planned, astronaut, monkeypatch):
    astronaut.save("her.jpg")
    monkeypatch.setattr("faceloom.people.photos.measure_turns_deg", lambda *_: np.array([60.0]))
    with pytest.raises(UserError, match="from the front"):
        planned("her.jpg")
