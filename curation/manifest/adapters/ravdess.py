"""RAVDESS: the name of every file says what was spoken, how and by whom.

Format: https://zenodo.org/records/1188976, "File naming convention". Modality 01 is audio and video, 02 is the same take
without sound, and 03 is sound alone.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from itertools import product
from pathlib import PurePosixPath

from faceloom.curation.manifest.adapters.entries import Entry, LeftOut, Notice
from faceloom.curation.manifest.adapters.table import RAVDESS
from faceloom.curation.manifest.adapters.tree import read_tree
from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.storage.location import AnyPath, location

_FILE_NAME_PATTERN = re.compile(r"(0[1-3])-(0[12])-(0[1-8])-(0[12])-(0[12])-(0[12])-(0[1-9]|1\d|2[0-4])", re.ASCII)
# Archives of one actor hold equal folders. People rename them (Actor_01_speech), or macOS does (Actor_01 2).
_FOLDER = re.compile(r"Actor_(\d\d)(?!\d).*", re.ASCII | re.IGNORECASE | re.DOTALL)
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
_SUNG = frozenset({"01", "02", "03", "04", "05", "06"})
_INTENSITIES = {"01": "normal", "02": "strong"}
_STATEMENTS = {"01": "kids", "02": "dogs"}


def entries(root: AnyPath) -> Iterator[Entry]:
    """One clip per take: the files of modality 01, with their names as keys.

    Raises :class:`UserError` if ``root`` is not a folder.
    """
    tree = read_tree(location(root))
    yield from tree.passed_over
    takes = {PurePosixPath(key).stem for key in tree.videos}
    listed: set[str] = set()
    by_actor: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for key in tree.videos:
        name = PurePosixPath(key).stem
        match = _FILE_NAME_PATTERN.fullmatch(name) if key.lower().endswith(".mp4") else None
        reason = _objection(key, match, takes, listed)
        if match is None or reason:
            yield LeftOut(key, reason)
            continue
        listed.add(name)
        _, channel, emotion, intensity, statement, repetition, actor = match.groups()
        by_actor[channel, actor].add(name)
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
    for (channel, actor), found in sorted(by_actor.items()):
        missing = sorted(_all_takes(channel, actor) - found)
        if missing:
            named = ", ".join(f"{take}.mp4" for take in missing[:3]) + (", …" if len(missing) > 3 else "")
            yield Notice(f"Actor_{actor}, {_CHANNELS[channel]}: {len(missing)} takes are not on disk: {named}")


def _objection(key: str, match: "re.Match[str] | None", takes: set[str], listed: set[str]) -> str:
    """Why the video ``key`` is left out; empty if it is listed."""
    if match is None:
        return "its name is not MM-VV-EE-II-SS-RR-AA.mp4 with numbers from RAVDESS"
    name = match.group()
    modality, channel, emotion, intensity, *_, actor = match.groups()
    if (channel == "02" and emotion not in _SUNG) or (emotion == "01" and intensity == "02"):
        return "RAVDESS has no such take (no strong neutral; no sung disgust or surprise): the file is misnamed"
    folders = [folder[1] for part in PurePosixPath(key).parts[:-1] if (folder := _FOLDER.fullmatch(part))]
    if folders and folders[-1] != actor:
        return "its name and its folder disagree about the actor"
    if modality == "02":
        if f"01{name[2:]}" in takes:
            return "the take without sound; the file with sound is on disk too"
        return "the take without sound, and the file with sound is not on disk; unpack the archive again"
    if modality == "03":
        return "sound only"
    return "another file has the same name" if name in listed else ""


def _all_takes(channel: str, actor: str) -> set[str]:
    emotions = _EMOTIONS if channel == "01" else sorted(_SUNG)
    return {
        f"01-{channel}-{emotion}-{intensity}-{statement}-{repetition}-{actor}"
        for emotion, intensity, statement, repetition in product(emotions, _INTENSITIES, _STATEMENTS, ("01", "02"))
        if not (emotion == "01" and intensity == "02")
    }
