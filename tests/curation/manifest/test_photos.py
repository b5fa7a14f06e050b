"""Which images of a folder are photos."""

import pytest

from faceloom.curation.manifest.listing_config import PLAIN_LISTING
from faceloom.errors import UserError
from faceloom.storage.location import location
from tests.curation.manifest.footage_trees import FRAMES, Listed, write
from tests.s3 import BUCKET

VIDEOS = ["Talk [abcdefghijk].mp4", "IMG_7.MOV", "1.mp4"]
PHOTOS = ["IMG_7.HEIC", "1.jpg", "x/b.Avif", *(f"DCIM/IMG_{number:04}.JPG" for number in range(20))]
THUMBNAILS = ["Talk [abcdefghijk].jpg", "1.webp", "1-poster.jpg", "1.mp4.png", "list.jpg", "THMBNL/C0001T01.JPG"]
OURS = [
    f"out/{name}" for name in ("people.png", "dataset/stills/a.png", "dataset/dataset.json", "dataset/ledger/a.parquet")
]
OTHERS = ["._1.jpg", ".cache/a.jpg", "list.info.json", "1.wav", "a.NEF", "x/b.txt"]
FILES = {name: name for name in (*VIDEOS, *PHOTOS, *THUMBNAILS, *OURS, *OTHERS)} | FRAMES


@pytest.mark.parametrize("form", ["folder", "archive", "s3"])
def test_photos_are_told_from_other_images(tmp_path, request, form):
    if form == "s3":
        request.getfixturevalue("s3")
    footage = location(f"s3://{BUCKET}/in") if form == "s3" else tmp_path / "in"
    footage = write(footage, {"a.zip": FILES}) / "a.zip" if form == "archive" else write(footage, FILES)
    listed = Listed(footage, tmp_path, photos=True)
    assert listed.rows.keys() == {*VIDEOS, *PHOTOS, "take"}
    assert listed.column("audio_path").keys() == {"1.mp4"}
    assert listed.captions == {"x/b.Avif": "x/b.txt"}
    assert "6 in all: it looks like a thumbnail" in listed.told
    assert "a.NEF: RAW photos are not read" in listed.told
    assert "IMG_" not in listed.told
    assert "people.png" not in listed.told


@pytest.mark.parametrize("ending", ["txt", "TXT", "jpg.txt"])
def test_numbered_images_are_photos_if_they_differ_or_have_captions(tmp_path, ending):
    differing = {f"a/{number:03}.jpg": "x" * (100 + number * 37 % 50) for number in range(20)}
    alike = {f"b/{number:03}.jpg": f"{number:03}" for number in range(20)}
    captions = {name.replace("jpg", ending): "a man" for name in alike}
    listed = Listed(write(tmp_path / "in", differing | alike | captions | FRAMES), tmp_path, PLAIN_LISTING, photos=True)
    assert listed.rows.keys() == {*differing, *alike}
    assert "take/0001.png and 14 more: these look like the numbered frames of a video" in listed.told


def test_uncompressed_images_of_one_size_are_frames_only_if_they_are_many(tmp_path):
    scans = {f"{kind}/{number:03}.{kind}": f"{kind}{number:03}" for kind in ("TIF", "bmp") for number in range(20)}
    film = {f"film/{number:03}.tif": f"{number:03}" for number in range(251)}
    assert (
        Listed(write(tmp_path / "in", scans | film), tmp_path, PLAIN_LISTING, photos=True).rows.keys() == scans.keys()
    )


def test_an_archive_beside_its_unpacked_photos_gives_them_once(tmp_path):
    footage = write(tmp_path / "in", {"a.jpg": "a", "all.zip": {"a.jpg": "a", "b.jpg": "b"}})
    assert Listed(footage, tmp_path, photos=True).rows.keys() == {"a.jpg", "all/b.jpg"}


def test_photos_that_are_not_read_name_the_option(tmp_path):
    footage = write(tmp_path / "in", {"a.jpg": "a", "a.txt": "a man"})
    for given in (footage, footage / "a.jpg"):
        with pytest.raises(UserError, match="--stills"):
            Listed(given, tmp_path)
        assert Listed(given, tmp_path, photos=True).captions == {"a.jpg": "a man"}
    listed = Listed(write(footage, {"b.mp4": "b"}), tmp_path)
    assert listed.rows.keys() == {"b.mp4"}
    assert listed.told.startswith("not used: a.jpg, a.txt: images are not read by default; for photos, pass --stills")
