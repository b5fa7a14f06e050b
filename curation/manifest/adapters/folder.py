"""Any folder of videos: one clip per file, whatever its state.

Nothing with the name of a video is left out here, unless it is hidden or the audio of a download. An empty or broken
file fails later under its own name, in the ledger, where it is counted.
"""

from collections.abc import Iterator
from itertools import filterfalse

from faceloom.curation.manifest._audio_files import pair_audio_files
from faceloom.curation.manifest.adapters.entries import Entry, Notice
from faceloom.curation.manifest.adapters.table import FOLDER
from faceloom.curation.manifest.adapters.tree import Tree, read_tree
from faceloom.curation.manifest.clips import Clip
from faceloom.shards._format.photos import is_photo
from faceloom.storage._archives.names import get_archive_stem, split_member_path
from faceloom.storage.location import AnyPath, location


def entries(root: AnyPath) -> Iterator[Entry]:
    """One clip for every video below ``root``, with its relative path as source key.

    The dataset is named after the folder. Raises :class:`UserError` if ``root`` is not a folder.
    """
    yield from entries_of_tree(read_tree(location(root)))


def entries_of_tree(tree: Tree) -> Iterator[Entry]:
    """Like :func:`entries`, for a folder that has been walked."""
    name = tree.root.name or str(tree.root).rstrip("/").rpartition("/")[2]  # the path of a bucket has no name
    if (inside := split_member_path(str(tree.root))) and not inside[1]:
        name = get_archive_stem(name.removesuffix("!"))
    yield from map(Notice, tree._notes)
    pairs = pair_audio_files([*filterfalse(is_photo, tree.videos)], tree._audio)
    yield from pairs.adjust_report(tree.passed_over)
    if "://" in str(tree.root):
        yield Notice(f"files below {tree.root} were not compared: copies of one video are listed as separate clips")
    for key in filterfalse(pairs.audio_only_files.__contains__, tree.videos):
        audio = tree._locate(pairs.audio[key]) if key in pairs.audio else None
        yield Clip(name, key, tree._locate(key), licence=FOLDER.licence, audio_path=audio)
