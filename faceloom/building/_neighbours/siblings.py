"""Finds captions that have a folder or an archive of their own: ``caption/0001.txt`` for ``videos/0001.mp4``."""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cache

from faceloom.building._neighbours.folders import CAPTION, FootageFolders, split_video_path
from faceloom.curation.manifest._finding.archives import find_archive_root, unpack_path
from faceloom.curation.manifest._finding.names import is_companion, is_video, normalise_nfc
from faceloom.curation.manifest._finding.walking import walk_footage
from faceloom.curation.manifest._survey import FolderListing, ListingCache
from faceloom.shards._format.photos import is_photo
from faceloom.storage._archives.names import get_archive_stem, is_archive, split_member_path

_OF_VIDEOS = re.compile(r"(?<![a-z])(?:video|vid|clip|mp4|frame)s?(?![a-z])", re.IGNORECASE)
_OF_CAPTIONS = re.compile(r"(?<![a-z])(?:caption|prompt|text|txt|description)s?(?![a-z])", re.IGNORECASE)


def find_sibling_captions(folders: FootageFolders, list_videos: Callable[[], Iterable[str]]) -> dict[str, list[str]]:
    """The caption files of each video that has some. A file that fits several videos belongs to none."""
    spell = cache(lambda folder: _spell(folders.survey, folder))
    captions: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for folder, names in dict(_list_candidates(folders, list_videos)).items():
        for name in names:
            if name.lower().endswith((CAPTION, ".json")) and not is_companion(name):
                stem = normalise_nfc(name.rpartition(".")[0])
                for spelling in set(spell(folder)):
                    captions[spelling, stem.rpartition(".")[0] if is_video(stem) else stem].append(f"{folder}/{name}")
    fitting = {}
    for video in list_videos() if captions else ():
        folder, _, stem = split_video_path(video)
        fitting[video] = [key for each in dict.fromkeys(spell(folder)) if (key := (each, stem)) in captions]
    claims = Counter((key, is_photo(video)) for video, keys in fitting.items() for key in keys)
    return {
        video: captions[keys[0]] for video, keys in fitting.items() if keys and claims[keys[0], is_photo(video)] == 1
    }


def _list_candidates(
    folders: FootageFolders, list_videos: Callable[[], Iterable[str]]
) -> Iterator[tuple[str, list[str]]]:
    """The folders for captions with their files: in the footage's folder, and beside it or the folders of a list."""
    survey = folders.survey
    root = folders.root
    yield from (each for each in folders.others.items() if _OF_CAPTIONS.search(each[0], len(root or "")))
    if not folders.listing.all_shapes:
        return
    beside: defaultdict[str, set[str]] = defaultdict(set)
    for folder in {video.rpartition("/")[0] for video in list_videos()} if root is None else [root]:
        inside = split_member_path(folder)
        for path in (folder, inside[0]) if inside else (folder,):
            parts = path.split("/")
            if at := max((at for at, part in enumerate(parts) if _OF_VIDEOS.search(part)), default=0):
                beside["/".join(parts[:at])].add(_without_role(get_archive_stem(parts[at])))
    for above, roles in sorted(beside.items()):
        listed = survey.list_folder(above) or FolderListing()
        for name in (*listed.folders, *listed.names):
            if _OF_CAPTIONS.search(name) and _without_role(get_archive_stem(name)) in ("", *roles):
                with suppress(PermissionError):
                    found = walk_footage(survey, f"{above}/{name}{'!' * is_archive(name)}", folders.listing)
                    yield from ((folder, place.names) for folder, place in found.places.items())


def _spell(survey: ListingCache, folder: str) -> list[str]:
    """The folder without words such as "videos": with an archive as a folder, and then as if it were unpacked in place."""
    paths = [folder]
    if inside := split_member_path(folder):
        paths = [
            get_archive_stem(inside[0]) + folder.removeprefix(find_archive_root(survey, inside[0])),
            unpack_path(folder),
        ]
    return ["/".join(filter(None, map(_without_role, normalise_nfc(path).split("/")))) for path in paths]


def _without_role(name: str) -> str:
    return _OF_CAPTIONS.sub("", _OF_VIDEOS.sub("", name)).strip(" _-.")
