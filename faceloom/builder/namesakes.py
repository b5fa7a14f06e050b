"""Give distinct ids to the clips of *namesakes*: different videos with the same dataset and key.

:func:`faceloom.make_samples` lists each of its paths on its own. A dataset is named after the last folder of a path, so
``jan/videos/001.mp4`` and ``feb/videos/001.mp4`` both become ``videos/001.mp4``, and their clips would share ids.
"""

import posixpath
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

import pyarrow as pa

from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.contents import SourceChecksumReader

_Name = tuple[str, str]
"""The dataset and the key of a source."""
_Files = tuple[str, str | None]
"""The path of a video, and that of its separate audio file if it has one."""


def separate_namesakes(clips: Sequence[Clip]) -> list[Clip]:
    """Return the clips with distinct ids, in the same order.

    Each namesake gets a longer key, which is its path below the folder that they have in common. All other clips keep
    their ids. A clip that occurs again, even from another file with the same name and bytes, is returned only once.
    """
    sources = [((clip.dataset, clip.source_key), (clip.path, clip.audio_path)) for clip in clips]
    new_keys = _choose_new_keys(sources)
    clips_by_id: dict[str, Clip] = {}
    for clip, source in zip(clips, sources, strict=True):
        renamed_clip = replace(clip, source_key=new_keys.get(source, clip.source_key))
        clips_by_id.setdefault(renamed_clip.clip_id, renamed_clip)
    return list(clips_by_id.values())


def _choose_new_keys(sources: Sequence[tuple[_Name, _Files]]) -> dict[tuple[_Name, _Files], str]:
    """Return a new key for each source that has a namesake. Only files that share a name are read."""
    files_by_name = defaultdict[_Name, list[_Files]](list)
    for name, files in dict.fromkeys(sources):
        files_by_name[name].append(files)

    new_keys: dict[tuple[_Name, _Files], str] = {}
    taken_names = set(files_by_name)
    for (dataset, key), candidates in files_by_name.items():
        if len(candidates) == 1 or len(set(paths := _find_original_paths(candidates))) == 1:
            continue

        # Use the whole paths if a shorter form is already the key of another source.
        common_folder_length = posixpath.commonprefix(paths).rfind("/") + 1
        keys = [path[common_folder_length:] for path in paths]
        if any((dataset, new_key) in taken_names and new_key != key for new_key in keys):
            keys = paths
        taken_names.update((dataset, new_key) for new_key in keys)
        new_keys |= {((dataset, key), files): new_key for files, new_key in zip(candidates, keys, strict=True)}
    return new_keys


def _find_original_paths(candidates: Sequence[_Files]) -> list[str]:
    """Return, for each source, the path of the first video with the same bytes. An unreadable file stands for itself."""
    paths, audio_paths = zip(*candidates, strict=True)
    checksums = SourceChecksumReader().read(pa.table({"path": paths, "audio_path": audio_paths})).to_pylist()
    first_paths: dict[str, str] = {}
    return [first_paths.setdefault(checksum or path, path) for path, checksum in zip(paths, checksums, strict=True)]
