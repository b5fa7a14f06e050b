"""Turns whatever was given as footage into a manifest: a video, a folder, an archive, a list of clips, or a manifest."""

import shutil
import unicodedata
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from faceloom.curation.footage._composite.names import is_playlist
from faceloom.curation.manifest._audio_files import find_sidecar_audio
from faceloom.curation.manifest._finding.archives import is_read_as_folder
from faceloom.curation.manifest._finding.names import is_video
from faceloom.curation.manifest._finding.unsuffixed import has_ambiguous_suffix, has_video_content
from faceloom.curation.manifest._listing import PHOTOS_ADVICE, PLAIN_LISTING, ListingConfig
from faceloom.curation.manifest._survey import get_listing_cache, use_listing_cache
from faceloom.curation.manifest.adapters.entries import Entry
from faceloom.curation.manifest.adapters.folder import entries_of_tree
from faceloom.curation.manifest.adapters.table import FOLDER, LIST
from faceloom.curation.manifest.adapters.tree import Tree, absolute, read_tree
from faceloom.curation.manifest.ingest import ingest
from faceloom.errors import UserError
from faceloom.exports.plan import RECORD, ExportRecord
from faceloom.shards._format.photos import is_photo
from faceloom.storage._whole_files import read_bytes
from faceloom.storage.location import is_remote
from faceloom.storage.overwriting import has_columns
from faceloom.storage.transfers import download

_VIDEO = replace(FOLDER, adapter=f"{__name__}:video_entries")
_FOLDER = replace(FOLDER, adapter=f"{__name__}:folder_entries")
_is_manifest = has_columns(lambda names: {"dataset", "source_key", "path", "t0_s"} <= {*names})


def list_footage(
    footage: Path,
    manifest: Path,
    columns: Sequence[str] = (),
    listing: ListingConfig = PLAIN_LISTING,
    *,
    photos: bool = False,
) -> list[str]:
    """Write the clips of ``footage`` to the local file ``manifest``. Returns lines about videos that are not among them.

    ``columns`` are the values of ``--column``. ``photos`` count as clips. Raises :class:`UserError` if there is no clip.
    """
    if not footage.exists():
        raise UserError(f"{footage} does not exist; give a video, a folder of videos, a list of clips or a manifest")
    if not footage.is_file() or is_read_as_folder(footage, listing):
        kind = _FOLDER
    elif is_photo(footage.name):
        if not photos:
            raise UserError(f"{footage}: {PHOTOS_ADVICE}")
        kind = _VIDEO
    elif not is_clip_list(footage, listing):
        kind = _VIDEO
    elif is_given_manifest(footage, columns):
        if is_remote(footage):
            download(footage, manifest)
        else:
            shutil.copyfile(footage, manifest)
        return []
    else:
        kind = LIST
    if columns and kind is not LIST:
        raise UserError(f"--column is for a list of clips, and {footage} is not one; leave it out")
    with use_listing_cache() as survey:
        survey.photos = photos and kind is _FOLDER
        report = ingest(
            kind,
            footage,
            manifest,
            columns=columns,
            all_shapes=listing.all_shapes,
            frames_fps=listing.frames_fps,
            as_shown=listing.as_shown,
        )
    return list(report.warning_lines())


def is_clip_list(footage: Path, listing: ListingConfig | None = None) -> bool:
    """Whether ``footage`` is a list of clips or a manifest."""
    has_pictures = any(is_kind(footage.name) for is_kind in (is_photo, is_video, is_playlist))
    has_pictures = has_pictures or is_read_as_folder(footage, listing or get_listing_cache().listing)
    return not has_pictures and footage.is_file() and not _is_unsuffixed_video(footage)


def is_given_manifest(footage: Path, columns: Sequence[str]) -> bool:
    """Whether ``footage`` is taken as it is."""
    return footage.suffix.lower() == ".parquet" and not columns and footage.is_file() and _is_manifest(footage)


def video_entries(video: Path) -> Iterator[Entry]:
    """The clip that ``video`` would be in its folder, so that the rest of the folder can be added later."""
    key = unicodedata.normalize("NFC", video.name)
    return entries_of_tree(Tree(absolute(video.parent), (key,), (), (), {key: video.name}, find_sidecar_audio(video)))


def folder_entries(root: Path) -> Iterator[Entry]:
    """The videos below ``root``, except those of exports in it. Otherwise ``build . --out x`` would read its own output."""
    tree = read_tree(root, annotation=lambda name: name == RECORD)
    exports = tuple(key.removesuffix(RECORD) for key in tree.annotations if key != RECORD and _is_ours(tree.path(key)))
    return entries_of_tree(replace(tree, videos=tuple(key for key in tree.videos if not key.startswith(exports))))


def _is_unsuffixed_video(file: Path) -> bool:
    try:
        return (not file.suffix or has_ambiguous_suffix(file.name)) and has_video_content(str(file))
    except OSError:  # reading it as a list gives the message
        return False


def _is_ours(record: Path) -> bool:
    try:
        ExportRecord.from_bytes(read_bytes(record), record, "")
    except (UserError, OSError):
        return False
    return True
