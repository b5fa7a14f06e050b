"""Find captions that share a video's key, as in WebDataset: ``k.caption.txt`` or ``k.json`` for ``k.video.mp4``.

In these names, ``k`` is the *key*, and ``caption`` and ``video`` are *fields*. An *auxiliary* video, such as a mask or
a pose rendering, accompanies the main video of its key and does not get that key's caption.
"""

import re
from collections import defaultdict
from collections.abc import Iterable

from faceloom.curation.manifest.folders.names import is_companion, normalise_nfc
from faceloom.ingest.sidecars.folders import FootageFolders, split_video_path
from faceloom.storage.file_kinds import is_video
from faceloom.tables.paired_lines import VIDEO_LIST_FILES
from faceloom.text.captions import rank_headings

_KEY_AND_FIELD_PATTERN = re.compile(r"(.+)\.([a-z]\w*)", re.IGNORECASE)
_MAIN_FIELDS = ("", "video", "base", "target", "rgb", "clip")
"""The fields that mark the main video of a key, best first."""
_AUXILIARY_PATTERN = re.compile(
    r"(?<![a-z])(?:control|cond(?:ition(?:ing)?)?|mask|(?:dw|open)?pose|face|depth|canny|flow|landmark|skeleton|seg"
    r"|alpha|matte|ref(?:erence)?|driv(?:er|ing))s?(?![a-z])",
    re.IGNORECASE,
)
_JSON_METADATA_FIELDS = ("", "meta", "metadata")
"""The fields under which a JSON file belongs to the whole key, besides the names of captions."""


class KeyedCaptionFinder:
    """Finds the caption files of videos by their keys, indexing each folder once.

    Attributes:
        shared: An ordered set of the files that were offered to several videos because none is clearly the main one.
    """

    def __init__(self, folders: FootageFolders) -> None:
        self._folders = folders
        self.shared = dict[str, None]()
        self._groups_by_folder: dict[str, tuple[dict[str, list[str]], dict[str, list[str]]]] = {}

    def find(self, video: str) -> list[str]:
        """Return the paths of the files that may hold a video's caption, best first."""
        folder, name, stem = split_video_path(video)
        if folder not in self._groups_by_folder:
            self._groups_by_folder[folder] = _group_by_key(self._folders.list_names(folder))
        files_by_key, fields_by_key = self._groups_by_folder[folder]

        # The files that are named after this very video come first.
        caption_names = [*files_by_key.get(name, ()), *files_by_key.get(stem, ())]

        # The key's files go to its main video, or to every non-auxiliary video if it has no main one.
        (key, field) = _split_key_and_field(stem)
        if field and key in files_by_key and not _AUXILIARY_PATTERN.search(field):
            candidate_fields = [
                other_field for other_field in fields_by_key.get(key, ()) if not _AUXILIARY_PATTERN.search(other_field)
            ]
            if (
                main_field := next(
                    (preferred_field for preferred_field in _MAIN_FIELDS if preferred_field in candidate_fields), None
                )
            ) in (None, field):
                if main_field is None and len(candidate_fields) > 1 and not caption_names:
                    self.shared[f"{folder}/{files_by_key[key][0]}"] = None
                caption_names += files_by_key[key]
        return [f"{folder}/{caption_name}" for caption_name in dict.fromkeys(caption_names)]


def is_auxiliary_video(video: str) -> bool:
    """Return whether a video's field, or one of its two nearest folders, marks it as a control video, a mask or the like."""
    folder, _, stem = split_video_path(video)
    return bool(
        _AUXILIARY_PATTERN.search(_split_key_and_field(stem)[1])
        or any(map(_AUXILIARY_PATTERN.search, folder.split("/")[-2:]))
    )


def _split_key_and_field(stem: str) -> tuple[str, str]:
    """Split a stem such as ``k.video`` into its key and its lower-case field. The field is empty if there is none."""
    return (
        (match[1], match[2].lower())
        if "." in stem and (match := _KEY_AND_FIELD_PATTERN.fullmatch(stem))
        else (stem, "")
    )


def _group_by_key(folder_names: Iterable[str]) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Group the file names of one folder by key.

    Plain pairs such as ``k.mp4`` and ``k.txt`` are left out to save memory.

    Returns:
        The names of each key's possible caption files, best first, and the fields of the videos of each key that has a
        video with a field.
    """
    names = [name for name in folder_names if not is_companion(name)]
    video_keys_and_fields = [
        _split_key_and_field(normalise_nfc(name.rpartition(".")[0])) for name in filter(is_video, names)
    ]
    fields_by_key: dict[str, list[str]] = {key: [] for key, field in video_keys_and_fields if field}
    for key, field in video_keys_and_fields:
        fields_by_key.get(key, []).append(field)

    # Entries sort as (is JSON, is a short caption, field, name), so full captions in text files come first.
    ranked_files = defaultdict[str, list[tuple[bool, bool, str, str]]](list)
    generic_names = [name for name in names if name in ("caption.txt", "prompt.txt")]
    main_keys = [
        key
        for key, field in (video_keys_and_fields if generic_names else ())
        if not _AUXILIARY_PATTERN.fullmatch(field or key)
    ]
    # The layout has one folder per sample, so caption.txt or prompt.txt belongs to the only main video.
    if len(main_keys) == 1 and {*VIDEO_LIST_FILES}.isdisjoint(names):
        ranked_files[main_keys[0]] += [(False, True, "", name) for name in generic_names]

    # Collect the files that may hold a caption. `rank_headings` returns those of its words that denote a caption, so
    # this accepts JSON files and suffixes such as `.txt` or `.caption`.
    for name in names:
        stem, _, suffix = normalise_nfc(name).rpartition(".")
        key, field = _split_key_and_field(stem)
        suffix = suffix.lower()
        # yt-dlp's .description file describes an upload, and is no caption.
        if suffix == "json" or (rank_headings([suffix]) and suffix != "description"):
            # What follows the dot is no field of a caption or of metadata, so it is part of the key.
            if not (rank_headings([field]) or (suffix == "json" and field in _JSON_METADATA_FIELDS)):
                key = stem
                field = ""

            # A plain `k.txt` is needed here only if the videos of its key have fields. Otherwise it is found as an
            # ordinary sidecar.
            if suffix != "txt" or field or key in fields_by_key:
                ranked_files[key].append((suffix == "json", "short" in field, field, name))
    return {key: [entry[-1] for entry in sorted(entries)] for key, entries in ranked_files.items()}, fields_by_key
