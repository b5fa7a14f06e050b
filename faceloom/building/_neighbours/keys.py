"""Finds the captions that share a video's key, as in WebDataset: ``k.caption.txt`` or ``k.json`` for ``k.video.mp4``."""

import re
from collections import defaultdict
from collections.abc import Iterable

from faceloom._text.captions import rank_headings
from faceloom.building._neighbours.folders import FootageFolders, split_video_path
from faceloom.curation.manifest._finding.names import is_companion, is_video, normalise_nfc
from faceloom.inputs._paired_lines import VIDEO_LIST_FILES

_FIELD = re.compile(r"(.+)\.([a-z]\w*)", re.IGNORECASE)
_MAIN = ("", "video", "base", "target", "rgb", "clip")
_AUXILIARY = re.compile(
    r"(?<![a-z])(?:control|cond(?:ition(?:ing)?)?|mask|(?:dw|open)?pose|face|depth|canny|flow|landmark|skeleton|seg"
    r"|alpha|matte|ref(?:erence)?|driv(?:er|ing))s?(?![a-z])",
    re.IGNORECASE,
)
_OF_JSON = ("", "meta", "metadata")


class KeyedCaptionFinder:
    """``shared`` has the files that are the caption of several videos, of which none is plainly the main one."""

    def __init__(self, folders: FootageFolders) -> None:
        self._folders = folders
        self.shared = dict[str, None]()
        self._known: dict[str, tuple[dict[str, list[str]], dict[str, list[str]]]] = {}

    def find(self, video: str) -> list[str]:
        """The files that may have the video's caption, the best first."""
        folder, name, stem = split_video_path(video)
        if folder not in self._known:
            self._known[folder] = _group(self._folders.list_names(folder))
        files, fields = self._known[folder]
        found = [*files.get(name, ()), *files.get(stem, ())]
        (key, field) = _split(stem)
        if field and key in files and not _AUXILIARY.search(field):
            others = [each for each in fields.get(key, ()) if not _AUXILIARY.search(each)]
            if (main := next((each for each in _MAIN if each in others), None)) in (None, field):
                if main is None and len(others) > 1 and not found:
                    self.shared[f"{folder}/{files[key][0]}"] = None
                found += files[key]
        return [f"{folder}/{each}" for each in dict.fromkeys(found)]


def is_auxiliary_video(video: str) -> bool:
    """Whether its field or its folder says that it is a control video, a mask or the like."""
    folder, _, stem = split_video_path(video)
    return bool(_AUXILIARY.search(_split(stem)[1]) or any(map(_AUXILIARY.search, folder.split("/")[-2:])))


def _split(stem: str) -> tuple[str, str]:
    return (found[1], found[2].lower()) if "." in stem and (found := _FIELD.fullmatch(stem)) else (stem, "")


def _group(listed: Iterable[str]) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """By key: the files, and the fields of the videos. Plain pairs of video and text take no memory here."""
    names = [name for name in listed if not is_companion(name)]
    videos = [_split(normalise_nfc(name.rpartition(".")[0])) for name in filter(is_video, names)]
    fields: dict[str, list[str]] = {key: [] for key, field in videos if field}
    for key, field in videos:
        fields.get(key, []).append(field)
    ranked = defaultdict[str, list[tuple[bool, bool, str, str]]](list)
    own = [name for name in names if name in ("caption.txt", "prompt.txt")]
    main = [key for key, field in (videos if own else ()) if not _AUXILIARY.fullmatch(field or key)]
    if len(main) == 1 and {*VIDEO_LIST_FILES}.isdisjoint(names):  # a folder for each sample
        ranked[main[0]] += [(False, True, "", name) for name in own]
    for name in names:
        stem, _, suffix = normalise_nfc(name).rpartition(".")
        (key, field), suffix = _split(stem), suffix.lower()
        if suffix == "json" or (rank_headings([suffix]) and suffix != "description"):  # yt-dlp's, of an upload
            if not (rank_headings([field]) or (suffix == "json" and field in _OF_JSON)):
                key = stem
                field = ""
            if suffix != "txt" or field or key in fields:
                ranked[key].append((suffix == "json", "short" in field, field, name))
    return {key: [each[-1] for each in sorted(files)] for key, files in ranked.items()}, fields
