"""Distinguish photos from the other images in a folder: thumbnails, the frames of a video, and Faceloom's own output.

Photos can be listed as sources, like videos, to provide still images for training.
"""

import re
from collections.abc import Iterator
from itertools import pairwise
from statistics import median

from faceloom.curation.manifest.audio_files import UNMERGED_SUFFIX_PATTERN
from faceloom.curation.manifest.folders.contents import FolderContents
from faceloom.curation.manifest.folders.names import is_hidden
from faceloom.curation.manifest.folders.unsuffixed import read_head
from faceloom.curation.manifest.survey import ListingCache
from faceloom.shards.dataset import LEDGER_FOLDER, RECORD_NAME
from faceloom.shards.format.photos import is_photo
from faceloom.storage.file_kinds import ANIMATED_IMAGE_MESSAGE, is_animated, is_video
from faceloom.video.playlists.discovery import CompositeSource, find_frame_sequences

_THUMBNAIL_REASON = "it looks like a thumbnail; if it is a photo, rename or move it"
_THUMBNAIL_FOLDER_PATTERN = re.compile(r"(?:^|/)(?:thumb(?:nail)?s|thmbnl)/", re.IGNORECASE)
_ARTWORK_SUFFIX_PATTERN = re.compile(r"[-_.](?:thumb(?:nail)?|poster|fanart)$")
"""Matches what media servers append to a video's stem to name its artwork, such as ``-poster``."""
_MAX_FRAME_SIZE_CHANGE = 0.02
"""Numbered images are taken for video frames if the median change in size from one file to the next is below this
fraction.
"""
_MAX_COMPARED_FRAMES = 64
"""How many files of a numbered sequence are compared by size."""
_UNCOMPRESSED_SUFFIXES = (".tif", ".tiff", ".bmp")
"""The image formats whose file size says nothing about what they show."""
_MAX_UNCOMPRESSED_PHOTOS = 250
"""A numbered sequence of up to this many uncompressed images is taken for photos, whatever their sizes."""


def add_photos(listing_cache: ListingCache, contents: FolderContents) -> None:
    """Add each photo to ``contents`` as a source, and report thumbnails as left out. No file is opened.

    If ``listing_cache.photos`` is False, the photos are only counted, in ``listing_cache.unread_photos``.
    """
    files_by_folder = contents.files_by_folder

    # Faceloom's own datasets, whose images are skipped, are recognised by their ledger folder and their record file.
    dataset_prefixes = tuple(
        f"{path}/"
        for path in files_by_folder
        if f"{path}/{LEDGER_FOLDER}" in files_by_folder and RECORD_NAME in files_by_folder[path].names
    )
    for folder, folder_files in files_by_folder.items():
        images = {name for name in folder_files.names if is_photo(name) and not is_hidden(name)}
        if not images or folder_files.is_hidden or f"{folder}/".startswith(dataset_prefixes):
            continue

        # A build may write the contact sheet ``people.png`` next to its ``dataset`` folder.
        if f"{folder}/dataset/" in dataset_prefixes:
            images.discard("people.png")

        names = set(folder_files.names)
        video_stems = {UNMERGED_SUFFIX_PATTERN.sub("", _get_stem(name)) for name in names if is_video(name)}

        # An image with a caption file is never taken for a video frame.
        caption_stems = {_get_stem(name) for name in map(str.casefold, names) if name.endswith(".txt")}
        uncaptioned_images = [
            name for name in images if caption_stems.isdisjoint((name.casefold(), _get_stem(name).casefold()))
        ]
        images.difference_update(_find_frames(listing_cache, folder, uncaptioned_images))
        photos = {
            name
            for name in images
            if not (_THUMBNAIL_FOLDER_PATTERN.search(folder_files.prefix) or _is_thumbnail(name, names, video_stems))
        }

        if not listing_cache.photos:
            listing_cache.unread_photos |= {folder: len(photos)} if photos else {}
            continue
        for name in sorted(images):
            if name not in photos:
                contents.leave_out(f"{folder}/{name}", _THUMBNAIL_REASON)
            else:
                folder_files.sources[name] = folder_files.prefix + name
        folder_files.remove(images)


def drop_animated(listing_cache: ListingCache, contents: FolderContents) -> None:
    """Remove the local animated images from the sources, and report them as left out.

    Checking remote images would cost a request each, so a worker rejects those later.
    """
    paths = (
        f"{folder}/{name}"
        for folder, folder_files in contents.files_by_folder.items()
        for name in filter(is_photo, folder_files.sources)
    )
    versions = {path: listing_cache.version(path) for path in paths if "://" not in path}
    for path, answer in listing_cache.answers.read_cached(has_animation, versions, "photo"):
        if answer is True:
            contents.leave_out(path, ANIMATED_IMAGE_MESSAGE)
            folder, _, name = path.rpartition("/")
            del contents.files_by_folder[folder].sources[name]


def has_animation(path: str) -> bool:
    """Return whether an image file is animated. Raise ``OSError`` if it cannot be read.

    The first 8 KiB are read, because a colour profile may precede the animation marker.
    """
    return is_animated(read_head(path, 8 << 10))


def _is_thumbnail(name: str, folder_names: set[str], video_stems: set[str]) -> bool:
    """Return whether an image's name marks it as the thumbnail or artwork of a video.

    Sharing a video's stem is not enough, because a Live Photo does that too, and so does ``1.jpg`` beside ``1.mp4``.

    Args:
        name: The image's file name.
        folder_names: The names of the files in its folder.
        video_stems: The stems of the videos in its folder, without yt-dlp's format ids.
    """
    stem = _get_stem(name)

    # yt-dlp writes ``NAME.info.json`` beside a download and its thumbnail. A name such as ``talk.mp4.jpg`` is a
    # thumbnail too.
    if f"{stem}.info.json" in folder_names or (is_video(stem) and stem in folder_names):
        return True

    # By default, yt-dlp ends a stem with the video's id in square brackets, and its thumbnails are often WebP.
    if stem in video_stems:
        return stem.endswith("]") or name.endswith(".webp")
    return _ARTWORK_SUFFIX_PATTERN.sub("", stem) in video_stems


def _find_frames(listing_cache: ListingCache, folder: str, images: list[str]) -> Iterator[str]:
    """Yield the names among ``images`` that appear to be the frames of a video.

    People number their photos too, but photos differ in file size much more than consecutive frames do.
    """
    # The frame rate of 1 is a placeholder, which affects only the name of a sequence. Results that are not a
    # ``CompositeSource`` are numbered images that cannot form a video.
    for sequence in find_frame_sequences(images, 1):
        if isinstance(sequence, CompositeSource):
            if (
                sequence.files[0].lower().endswith(_UNCOMPRESSED_SUFFIXES)
                and len(sequence.files) <= _MAX_UNCOMPRESSED_PHOTOS
            ):
                continue
            sizes = [listing_cache.stamp(f"{folder}/{name}")[0] for name in sequence.files[:_MAX_COMPARED_FRAMES]]
            if (
                median(abs(size - next_size) / max(size, 1) for size, next_size in pairwise(sizes))
                < _MAX_FRAME_SIZE_CHANGE
            ):
                yield from sequence.files


def _get_stem(name: str) -> str:
    """Return the part of a name before its last dot, or "" if it has no dot."""
    return name.rpartition(".")[0]
