"""The adapter for any folder of videos, which lists one clip per file without checking that it can be decoded.

A file with a video's name is left out only for reasons such as being hidden, or being the audio stream of a download.
An empty or broken file fails later under its own name, and is counted in the *ledger*, the table of per-clip results.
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
    """Yield one clip for each video below ``root``, and entries that report everything else.

    A clip's source key is its relative path, and the dataset is named after the folder.

    Raises:
        UserError: If ``root`` is neither a folder nor an archive.
    """
    yield from entries_of_tree(read_tree(location(root)))


def entries_of_tree(tree: Tree) -> Iterator[Entry]:
    """Yield one clip for each video of an already walked folder, paired with its audio file, and the entries for the
    report.
    """
    # The path of a bucket has no name, so take it from the URL.
    dataset_name = tree.root.name or str(tree.root).rstrip("/").rpartition("/")[2]
    if (archive_and_member := split_member_path(str(tree.root))) and not archive_and_member[1]:
        dataset_name = get_archive_stem(dataset_name.removesuffix("!"))

    yield from map(Notice, tree._notes)
    pairs = pair_audio_files([*filterfalse(is_photo, tree.videos)], tree._audio)
    yield from pairs.adjust_report(tree.passed_over)
    if "://" in str(tree.root):
        yield Notice(f"files below {tree.root} were not compared: copies of one video are listed as separate clips")

    for key in filterfalse(pairs.audio_only_files.__contains__, tree.videos):
        audio_path = tree._locate(pairs.audio[key]) if key in pairs.audio else None
        yield Clip(dataset_name, key, tree._locate(key), licence=FOLDER.licence, audio_path=audio_path)
