"""Turn whatever was passed as footage into a manifest: a video, a folder, an archive, a list of videos, or a manifest.

A list of videos is the user's own table, which must first be converted. An *adapter* is the function that lists one
kind of footage.
"""

import shutil
import unicodedata
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from faceloom.curation.manifest.audio_files import find_sidecar_audio
from faceloom.curation.manifest.entries import Entry
from faceloom.curation.manifest.folders.archives import is_read_as_folder
from faceloom.curation.manifest.folders.unsuffixed import has_ambiguous_suffix, has_video_content
from faceloom.curation.manifest.listing_config import PHOTOS_ADVICE, PLAIN_LISTING, ListingConfig
from faceloom.curation.manifest.survey import use_listing_cache
from faceloom.errors import UserError
from faceloom.ingest.corpora.folder import entries_of_tree
from faceloom.ingest.corpora.table import FOLDER, LIST
from faceloom.ingest.manifest_builder import ingest
from faceloom.ingest.tree import Tree, absolute, read_tree
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.export_origin import ExportOrigin
from faceloom.shards.format.photos import is_photo
from faceloom.storage.file_kinds import is_video
from faceloom.storage.overwrite_guard import has_columns
from faceloom.storage.transfers import download
from faceloom.storage.urls import is_remote
from faceloom.video.playlists.names import is_playlist

_VIDEO_KIND = replace(FOLDER, adapter=f"{__name__}:video_entries")
"""How :func:`ingest` lists a single video or photo."""
_FOLDER_KIND = replace(FOLDER, adapter=f"{__name__}:folder_entries")
"""How :func:`ingest` lists a folder or an archive."""
_is_manifest = has_columns(lambda names: {"dataset", "source_key", "path", "t0_s"} <= {*names})
"""Returns whether a Parquet file has the columns that identify a manifest."""


def list_footage(
    footage: Path,
    manifest: Path,
    columns: Sequence[str] = (),
    listing: ListingConfig = PLAIN_LISTING,
    *,
    photos: bool = False,
) -> list[str]:
    """List ``footage`` in the local file ``manifest``.

    Args:
        columns: The values of ``--column``, which say what the columns of a list of videos mean.
        photos: Whether photos are listed too.

    Returns:
        Warnings about the videos that were not listed, followed by the listing's other notes.

    Raises:
        UserError: If the footage is missing, has no videos, or does not suit the options.
    """
    if not footage.exists():
        raise UserError(f"{footage} does not exist; pass a video, a folder of videos, a list of videos or a manifest")

    # Choose the adapter. A file that is neither an archive, a photo nor a video is taken for a table.
    if not footage.is_file() or is_read_as_folder(footage):
        kind = _FOLDER_KIND
    elif is_photo(footage.name):
        if not photos:
            raise UserError(f"{footage}: {PHOTOS_ADVICE}")
        kind = _VIDEO_KIND
    elif not is_video_list(footage):
        kind = _VIDEO_KIND
    elif is_given_manifest(footage, columns):
        if is_remote(footage):
            download(footage, manifest)
        else:
            shutil.copyfile(footage, manifest)
        return []
    else:
        kind = LIST
    if columns and kind is not LIST:
        raise UserError(
            f"--column applies only to a list of videos, such as a CSV file, and {footage} is not one; remove the "
            "option"
        )

    with use_listing_cache() as listing_cache:
        listing_cache.photos = photos and kind is _FOLDER_KIND
        report = ingest(kind, footage, manifest, columns=columns, frames_fps=listing.frames_fps)
    return list(report.warning_lines())


def is_video_list(footage: Path) -> bool:
    """Return whether ``footage`` is a list of videos or a manifest, rather than a folder or a media file."""
    is_media = any(is_kind(footage.name) for is_kind in (is_photo, is_video, is_playlist))
    is_media = is_media or is_read_as_folder(footage)
    return not is_media and footage.is_file() and not _is_unsuffixed_video(footage)


def is_given_manifest(footage: Path, columns: Sequence[str]) -> bool:
    """Return whether ``footage`` is a manifest that can be used unchanged. It cannot if ``--column`` values are passed."""
    return footage.suffix.lower() == ".parquet" and not columns and footage.is_file() and _is_manifest(footage)


def video_entries(video: Path) -> Iterator[Entry]:
    """List a single video under the name that it would have in its folder, so that the folder can be added later."""
    key = unicodedata.normalize("NFC", video.name)

    # Describe the folder as if it held only this video and its separate audio. It has no annotations and no skipped
    # files, and the mapping leads from the normalised key to the real file name.
    return entries_of_tree(Tree(absolute(video.parent), (key,), (), (), {key: video.name}, find_sidecar_audio(video)))


def folder_entries(root: Path) -> Iterator[Entry]:
    """List the videos below ``root``, except those in Faceloom's exports there.

    Otherwise, ``build . --out x`` would read its own output.
    """
    # An export is recognised by its record file, so collect the files of that name. A key is a path relative to `root`.
    # An export that is `root` itself is not excluded.
    tree = read_tree(root, annotation=lambda name: name == EXPORT_RECORD_NAME)
    export_prefixes = tuple(
        key.removesuffix(EXPORT_RECORD_NAME)
        for key in tree.annotations
        if key != EXPORT_RECORD_NAME and _is_export_record(tree.path(key))
    )
    return entries_of_tree(
        replace(tree, videos=tuple(key for key in tree.videos if not key.startswith(export_prefixes)))
    )


def _is_unsuffixed_video(file: Path) -> bool:
    """Return whether ``file`` holds a video, although its suffix is missing or ambiguous."""
    try:
        return (not file.suffix or has_ambiguous_suffix(file.name)) and has_video_content(str(file))
    except OSError:  # The error is reported later, when the file is read as a list.
        return False


def _is_export_record(record: Path) -> bool:
    """Return whether the file ``record`` is the valid record of a Faceloom export."""
    try:
        ExportOrigin.load(record.parent)
    except UserError, OSError:
        return False
    return True
