"""Tells photos from the other images in a folder: thumbnails, the frames of a video, and Faceloom's own output."""

import re
from collections.abc import Iterator
from itertools import pairwise
from statistics import median

from faceloom.curation.footage._composite.finding import CompositeSource, find_frame_sequences
from faceloom.curation.manifest._audio_files import UNMERGED_SUFFIX_PATTERN
from faceloom.curation.manifest._finding.contents import FolderContents
from faceloom.curation.manifest._finding.names import is_hidden, is_video
from faceloom.curation.manifest._finding.unsuffixed import read_head
from faceloom.curation.manifest._survey import ListingCache
from faceloom.shards._format.photos import is_photo
from faceloom.shards.dataset import LEDGER_FOLDER, RECORD_NAME
from faceloom.storage._file_kinds import ANIMATED_IMAGE_MESSAGE, is_animated

_THUMBNAIL = "taken for a thumbnail; if it is a photo, rename or move it"
_OF_THUMBNAILS = re.compile(r"(?:^|/)(?:thumb(?:nail)?s|thmbnl)/", re.IGNORECASE)
_OF_MEDIA_SERVER = re.compile(r"[-_.](?:thumb(?:nail)?|poster|fanart)$")
_ALIKE, _COMPARED = 0.02, 64
"""From one frame to the next, the size of the file mostly changes by less than this share. So many files are compared."""
_UNCOMPRESSED, _MOST_UNCOMPRESSED = (".tif", ".tiff", ".bmp"), 250
"""The size of such files says nothing of what they show. Up to so many are photos."""


def add_photos(survey: ListingCache, contents: FolderContents) -> None:
    """Make each photo a source, or only count it if photos are not wanted. No file is opened."""
    places = contents.places
    datasets = tuple(f"{at}/" for at in places if f"{at}/{LEDGER_FOLDER}" in places and RECORD_NAME in places[at].names)
    for folder, place in places.items():
        images = {name for name in place.names if is_photo(name) and not is_hidden(name)}
        if not images or place.is_hidden or f"{folder}/".startswith(datasets):
            continue
        if f"{folder}/dataset/" in datasets:
            images.discard("people.png")
        names = set(place.names)
        videos = {UNMERGED_SUFFIX_PATTERN.sub("", _stem(name)) for name in names if is_video(name)}
        captioned = {_stem(name) for name in map(str.casefold, names) if name.endswith(".txt")}
        bare = [name for name in images if captioned.isdisjoint((name.casefold(), _stem(name).casefold()))]
        images.difference_update(_find_frames(survey, folder, bare))
        photos = {
            name for name in images if not (_OF_THUMBNAILS.search(place.prefix) or _is_thumbnail(name, names, videos))
        }
        if not survey.photos:
            survey.unread_photos |= {folder: len(photos)} if photos else {}
            continue
        for name in sorted(images):
            if name not in photos:
                contents.leave_out(f"{folder}/{name}", _THUMBNAIL)
            else:
                place.sources[name] = place.prefix + name
        place.remove(images)


def drop_animated(survey: ListingCache, contents: FolderContents) -> None:
    """Leave out the local photos that move. Remote ones would cost a request each, so a worker refuses those."""
    paths = (
        f"{folder}/{name}" for folder, place in contents.places.items() for name in filter(is_photo, place.sources)
    )
    versions = {path: survey.version(path) for path in paths if "://" not in path}
    for path, answer in survey.answers.read_cached(has_animation, versions, "photo"):
        if answer is True:
            contents.leave_out(path, ANIMATED_IMAGE_MESSAGE)
            folder, _, name = path.rpartition("/")
            del contents.places[folder].sources[name]


def has_animation(path: str) -> bool:
    """Whether the picture moves. A colour profile may precede what says so. Raises ``OSError``."""
    return is_animated(read_head(path, 8 << 10))


def _is_thumbnail(name: str, names: set[str], videos: set[str]) -> bool:
    """To have one of the stems ``videos`` is not enough: so has a Live Photo, and ``1.jpg`` beside ``1.mp4``."""
    stem = _stem(name)
    if f"{stem}.info.json" in names or (is_video(stem) and stem in names):
        return True
    if stem in videos:
        return stem.endswith("]") or name.endswith(".webp")
    return _OF_MEDIA_SERVER.sub("", stem) in videos


def _find_frames(survey: ListingCache, folder: str, images: list[str]) -> Iterator[str]:
    """People number their photos, too. But those files differ in size."""
    for found in find_frame_sequences(images, 1):
        if isinstance(found, CompositeSource):
            if found.files[0].lower().endswith(_UNCOMPRESSED) and len(found.files) <= _MOST_UNCOMPRESSED:
                continue
            sizes = [survey.stamp(f"{folder}/{name}")[0] for name in found.files[:_COMPARED]]
            if median(abs(one - other) / max(one, 1) for one, other in pairwise(sizes)) < _ALIKE:
                yield from found.files


def _stem(name: str) -> str:
    return name.rpartition(".")[0]
