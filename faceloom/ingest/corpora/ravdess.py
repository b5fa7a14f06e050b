"""The adapter for RAVDESS, in which the name of each file says what was spoken, how and by whom.

A name is ``MM-VV-EE-II-SS-RR-AA``: modality, vocal channel, emotion, intensity, statement, repetition and actor. See
"File naming convention" at https://zenodo.org/records/1188976. Each *take* (one recording) exists in three modalities:
01 is audio and video, 02 is video alone, and 03 is audio alone.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from itertools import product
from pathlib import PurePosixPath

from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.curation.manifest.entries import Entry, LeftOut, Notice
from faceloom.ingest.corpora.table import RAVDESS
from faceloom.ingest.tree import read_tree
from faceloom.storage.location import AnyPath, location

FILE_NAME_PATTERN = re.compile(r"(0[1-3])-(0[12])-(0[1-8])-(0[12])-(0[12])-(0[12])-(0[1-9]|1\d|2[0-4])", re.ASCII)
# The speech and song archives of one actor hold folders with the same name. People rename them (Actor_01_speech), or
# macOS does (Actor_01 2).
_ACTOR_FOLDER_PATTERN = re.compile(r"Actor_(\d\d)(?!\d).*", re.ASCII | re.IGNORECASE | re.DOTALL)
_CHANNELS = {"01": "speech", "02": "song"}
_EMOTIONS = {
    "01": "neutral",
    "02": "calm",
    "03": "happy",
    "04": "sad",
    "05": "angry",
    "06": "fearful",
    "07": "disgust",
    "08": "surprised",
}
_SUNG_EMOTIONS = frozenset({"01", "02", "03", "04", "05", "06"})
"""The codes of the emotions that also exist as song."""
_INTENSITIES = {"01": "normal", "02": "strong"}
_STATEMENTS = {"01": "kids", "02": "dogs"}


def entries(root: AnyPath) -> Iterator[Entry]:
    """Yield a manifest entry per take, from the files with audio and video, and report other files and missing takes.

    A video's source key is its file's stem.

    Raises:
        UserError: If ``root`` is neither a folder nor an archive.
    """
    tree = read_tree(location(root))
    yield from tree.passed_over
    stems_on_disk = {PurePosixPath(key).stem for key in tree.videos}
    listed_stems: set[str] = set()
    takes_by_channel_and_actor: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for key in tree.videos:
        name = PurePosixPath(key).stem
        match = FILE_NAME_PATTERN.fullmatch(name) if key.lower().endswith(".mp4") else None
        reason = _find_exclusion_reason(key, match, stems_on_disk, listed_stems)
        if match is None or reason:
            yield LeftOut(key, reason)
            continue
        listed_stems.add(name)
        _, channel, emotion, intensity, statement, repetition, actor = match.groups()
        takes_by_channel_and_actor[channel, actor].add(name)
        yield Clip(
            RAVDESS.name,
            name,
            str(tree.path(key)),
            person_id=f"Actor_{actor}",
            licence=RAVDESS.licence,
            single_shot=True,
            labels=label_text(
                channel=_CHANNELS[channel],
                emotion=_EMOTIONS[emotion],
                intensity=_INTENSITIES[intensity],
                statement=_STATEMENTS[statement],
                repetition=int(repetition),
            ),
        )

    for (channel, actor), listed_takes in sorted(takes_by_channel_and_actor.items()):
        missing_takes = sorted(_list_expected_takes(channel, actor) - listed_takes)
        if missing_takes:
            examples = ", ".join(f"{take}.mp4" for take in missing_takes[:3]) + (
                ", …" if len(missing_takes) > 3 else ""
            )
            yield Notice(f"Actor_{actor}, {_CHANNELS[channel]}: {len(missing_takes)} takes are not on disk: {examples}")


def _find_exclusion_reason(
    key: str, match: "re.Match[str] | None", stems_on_disk: set[str], listed_stems: set[str]
) -> str:
    """Return the reason why a video is left out, or "" if it is listed.

    Args:
        key: The video's path relative to the dataset's folder.
        match: The match of its stem with :data:`FILE_NAME_PATTERN`, or None if it is not a well-named MP4 file.
        stems_on_disk: The stems of all videos.
        listed_stems: The stems of the videos that have been listed so far.
    """
    if match is None:
        return "its name is not MM-VV-EE-II-SS-RR-AA.mp4 with numbers from RAVDESS"
    name = match.group()
    modality, channel, emotion, intensity, *_, actor = match.groups()

    # Channel 02 is song, emotion 01 is neutral, and intensity 02 is strong.
    if (channel == "02" and emotion not in _SUNG_EMOTIONS) or (emotion == "01" and intensity == "02"):
        return "RAVDESS has no such take (no strong neutral; no sung disgust or surprise): the file is misnamed"
    folder_actors = [
        folder[1] for part in PurePosixPath(key).parts[:-1] if (folder := _ACTOR_FOLDER_PATTERN.fullmatch(part))
    ]
    if folder_actors and folder_actors[-1] != actor:
        return "its name and its folder disagree about the actor"
    if modality == "02":
        if f"01{name[2:]}" in stems_on_disk:
            return "the take without audio; the file with audio is on disk too"
        return "the take without audio, and the file with audio is not on disk; unpack the archive again"
    if modality == "03":
        return "audio only"
    return "another file has the same name" if name in listed_stems else ""


def _list_expected_takes(channel: str, actor: str) -> set[str]:
    """Return the stems of all audio-and-video files that an actor should have for one vocal channel (speech or song)."""
    emotions = _EMOTIONS if channel == "01" else sorted(_SUNG_EMOTIONS)
    return {
        f"01-{channel}-{emotion}-{intensity}-{statement}-{repetition}-{actor}"
        for emotion, intensity, statement, repetition in product(emotions, _INTENSITIES, _STATEMENTS, ("01", "02"))
        if not (emotion == "01" and intensity == "02")
    }
