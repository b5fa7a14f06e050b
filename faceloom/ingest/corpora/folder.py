"""The adapter for any folder of videos, which lists each file without checking that it can be decoded.

A file with a video's name is left out only for reasons such as being hidden, or being the audio stream of a download.
An empty or broken file fails later under its own name, and is counted in the ledger.

An archive is read like a folder: ``talks.zip!`` is its root, and ``talks.zip!/a.mp4`` is one of its members.
"""

from collections.abc import Iterator
from itertools import filterfalse

from faceloom.curation.manifest.audio_files import pair_audio_files
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.manifest.entries import Entry, Notice
from faceloom.ingest.corpora.table import FOLDER
from faceloom.ingest.tree import Tree, read_tree
from faceloom.shards.format.photos import is_photo
from faceloom.storage.archives.names import get_archive_stem, split_member_path
from faceloom.storage.location import AnyPath, location


def entries(root: AnyPath) -> Iterator[Entry]:
    """Yield a manifest entry for each video below ``root``, and report everything else.

    A video's source key is its relative path, and the dataset is named after the folder.

    Raises:
        UserError: If ``root`` is neither a folder nor an archive.
    """
    yield from entries_of_tree(read_tree(location(root)))


def entries_of_tree(tree: Tree) -> Iterator[Entry]:
    """Yield a manifest entry for each video of a walked folder, paired with its audio file, and the report entries."""
    # The path of a bucket has no name, so take it from the URL.
    dataset_name = tree.root.name or str(tree.root).rstrip("/").rpartition("/")[2]

    # If the root is a whole archive, and not a folder in one, the dataset is named after it without its suffix.
    if (archive_and_member := split_member_path(str(tree.root))) and not archive_and_member[1]:
        dataset_name = get_archive_stem(dataset_name.removesuffix("!"))

    # Pass on the walk's messages for the user, for example about archives that were not read.
    yield from map(Notice, tree.notes)

    # Match videos with separate audio files by name. ``tree.videos`` may also hold photos, which have no audio. The
    # walk counted all audio files as ignored, so the paired ones are subtracted in the report.
    pairs = pair_audio_files([*filterfalse(is_photo, tree.videos)], tree.audio)
    yield from pairs.adjust_report(tree.passed_over)

    # Remote files are not searched for duplicates, because they would have to be downloaded.
    if "://" in str(tree.root):
        yield Notice(f"files below {tree.root} were not compared, so identical files are listed as separate videos")

    # The audio stream of a download may have a video's suffix, as in ``talk.f251.webm``. Once paired, it is not listed
    # on its own. ``locate`` turns a key into the file's real path or URL.
    for key in filterfalse(pairs.audio_only_files.__contains__, tree.videos):
        audio_path = tree.locate(pairs.audio[key]) if key in pairs.audio else None
        yield Clip(dataset_name, key, tree.locate(key), licence=FOLDER.licence, audio_path=audio_path)
