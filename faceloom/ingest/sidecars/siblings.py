"""Find captions that are in a folder or archive of their own, such as ``caption/0001.txt`` for ``videos/0001.mp4``.

A caption belongs to a video if their stems are equal, and their folders are equal once *role words* such as "videos"
and "captions" are removed.

``folders.root`` is the path of the footage, or None if that is a single video or a list of videos. ``folders.others``
has the names of the files that are not videos, by folder.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cache

from faceloom.curation.manifest.folders.archives import find_archive_root, unpack_path
from faceloom.curation.manifest.folders.names import is_companion, normalise_nfc
from faceloom.curation.manifest.folders.walk import walk_footage
from faceloom.curation.manifest.survey import FolderListing, ListingCache
from faceloom.ingest.sidecars.folders import CAPTION, FootageFolders, split_video_path
from faceloom.shards.format.photos import is_photo
from faceloom.storage.archives.names import get_archive_stem, is_archive, split_member_path
from faceloom.storage.file_kinds import is_video

_VIDEO_WORD_PATTERN = re.compile(r"(?<![a-z])(?:video|vid|clip|mp4|frame)s?(?![a-z])", re.IGNORECASE)
_CAPTION_WORD_PATTERN = re.compile(r"(?<![a-z])(?:caption|prompt|text|txt|description)s?(?![a-z])", re.IGNORECASE)


def find_sibling_captions(folders: FootageFolders, list_videos: Callable[[], Iterable[str]]) -> dict[str, list[str]]:
    """Return the paths of the caption files in separate folders, for each video that has some.

    A file that matches several videos belongs to none of them. Photos are counted separately from videos.
    """
    get_folder_keys = cache(lambda folder: _make_folder_keys(folders.survey, folder))

    # Index the caption files by their folder without role words, and their stem. `a.mp4.txt` counts as `a.txt`.
    captions_by_key: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for folder, names in dict(_iter_caption_folders(folders, list_videos)).items():
        for name in names:
            if name.lower().endswith((CAPTION, ".json")) and not is_companion(name):
                stem = normalise_nfc(name.rpartition(".")[0])
                for folder_key in set(get_folder_keys(folder)):
                    captions_by_key[folder_key, stem.rpartition(".")[0] if is_video(stem) else stem].append(
                        f"{folder}/{name}"
                    )

    # Find the keys under which each video has captions. A video gets the files of its first key, unless another video
    # claims that key too.
    keys_by_video = {}
    for video in list_videos() if captions_by_key else ():
        folder, _, stem = split_video_path(video)
        keys_by_video[video] = [
            key
            for folder_key in dict.fromkeys(get_folder_keys(folder))
            if (key := (folder_key, stem)) in captions_by_key
        ]
    num_claims = Counter((key, is_photo(video)) for video, keys in keys_by_video.items() for key in keys)
    return {
        video: captions_by_key[keys[0]]
        for video, keys in keys_by_video.items()
        if keys and num_claims[keys[0], is_photo(video)] == 1
    }


def _iter_caption_folders(
    folders: FootageFolders, list_videos: Callable[[], Iterable[str]]
) -> Iterator[tuple[str, list[str]]]:
    """Yield each folder that may hold captions, with its file names.

    These are the folders within the footage whose paths have a caption word. The folders and archives of captions
    next to the footage, or next to the folders of a list's videos, are walked too.
    """
    survey = folders.survey
    root = folders.root
    yield from (entry for entry in folders.others.items() if _CAPTION_WORD_PATTERN.search(entry[0], len(root or "")))

    # Find the deepest path component with a video word, and note the rest of its name: "train" for "train_videos".
    variants_by_parent: defaultdict[str, set[str]] = defaultdict(set)
    for folder in {video.rpartition("/")[0] for video in list_videos()} if root is None else [root]:
        archive_and_member = split_member_path(folder)
        for path in (folder, archive_and_member[0]) if archive_and_member else (folder,):
            parts = path.split("/")
            if index := max((index for index, part in enumerate(parts) if _VIDEO_WORD_PATTERN.search(part)), default=0):
                variants_by_parent["/".join(parts[:index])].add(_strip_role_words(get_archive_stem(parts[index])))

    # Beside that component, walk the folders and archives of captions whose names have the same rest, or none:
    # "train_captions" or "captions".
    for parent, variants in sorted(variants_by_parent.items()):
        parent_listing = survey.list_folder(parent) or FolderListing()
        for name in (*parent_listing.folders, *parent_listing.names):
            if _CAPTION_WORD_PATTERN.search(name) and _strip_role_words(get_archive_stem(name)) in ("", *variants):
                with suppress(PermissionError):
                    contents = walk_footage(survey, f"{parent}/{name}{'!' * is_archive(name)}", folders.listing)
                    yield from ((folder, place.names) for folder, place in contents.files_by_folder.items())


def _make_folder_keys(survey: ListingCache, folder: str) -> list[str]:
    """Return a folder's path without role words, for matching it with other folders.

    A folder in an archive gives two paths: one with the archive treated as a folder, and one as if it were unpacked in
    place.
    """
    paths = [folder]
    if archive_and_member := split_member_path(folder):
        paths = [
            get_archive_stem(archive_and_member[0])
            + folder.removeprefix(find_archive_root(survey, archive_and_member[0])),
            unpack_path(folder),
        ]
    return ["/".join(filter(None, map(_strip_role_words, normalise_nfc(path).split("/")))) for path in paths]


def _strip_role_words(name: str) -> str:
    """Remove words such as "videos" and "captions" from a name, and any separators that are left at its ends."""
    return _CAPTION_WORD_PATTERN.sub("", _VIDEO_WORD_PATTERN.sub("", name)).strip(" _-.")
