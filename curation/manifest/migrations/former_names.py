"""Recognise footage that a dataset, or the receipt of a takedown, knows under the name that an earlier release gave it.

The ids of manifest entries, and the *receipts* that keep removed footage out of a dataset, both depend on a source's
key. Earlier releases listed some footage differently:

- They may have read the names in a zip that are not UTF-8 in another code page.
- They listed each segment of an HLS playlist as a video.
- They listed a hidden folder under its own path, and not under a link to it.
- They did not open the archives in a folder, so users unpacked them.

A checksum cannot replace these names, because older ledgers and receipts have none, and a playlist has another one than
its segments.
"""

import os
import posixpath
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cache
from logging import getLogger

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.curation.manifest.clips import Clip, Manifest
from faceloom.curation.manifest.folders.archives import find_archive_root, unpack_path
from faceloom.curation.manifest.folders.names import is_hidden, normalise_nfc
from faceloom.curation.manifest.survey import MISSING_SIZE, get_listing_cache, use_listing_cache
from faceloom.curation.manifest.taken_down import is_video_taken_down
from faceloom.shards.side_tables.receipts import TakedownKeys
from faceloom.storage.archives.code_pages import CODE_PAGES, spell_name
from faceloom.storage.archives.index import read_index
from faceloom.storage.archives.names import get_archive_stem, split_member_path
from faceloom.storage.file_kinds import is_video
from faceloom.storage.location import location
from faceloom.storage.urls import is_url
from faceloom.video.playlists.names import is_playlist

logger = getLogger(__name__)

_RENAMED_PATH_PATTERN = r"(?i)!/.*[^\x00-\x7f]|\.m3u8?$"
"""Matches the paths for which :func:`_list_former_clips` may find anything."""


def find_taken_down(manifest: Manifest, is_requested: NDArray[np.bool_], taken_down: TakedownKeys) -> NDArray[np.bool_]:
    """Return a mask of the manifest's entries that a takedown covers, under their present name or a former one.

    An entry is covered entirely if anything was taken down from it under a former name. The receipt may name a single
    sample or face track, but such ids hold only for the former name and the analysis of that time, so the removed part
    cannot be found again.

    Args:
        is_requested: A mask of the entries to check, starting at the first row. The result has the same length, and is
            False for the others.
    """
    is_taken_down = np.zeros(len(is_requested), bool)
    if not taken_down:
        return is_taken_down
    resolve_folder = cache(os.path.realpath)
    without_checksums = TakedownKeys(taken_down.keys_without_checksums)

    def is_covered(clip: Clip) -> bool:
        if is_video_taken_down(clip, taken_down):
            return True
        former_clips = _list_former_clips(clip)
        if not is_url(clip.path):
            former_clips += _iter_hidden_clip(clip, resolve_folder(posixpath.dirname(clip.path)))
        # A user may once have unpacked this member of an archive. But a file with that name may also have been another
        # video, so match the name only where the receipt has no checksum by which to recognise the video.
        elif without_checksums and _is_any_covered(_iter_unpacked_clip(clip), without_checksums):
            return True
        return _is_any_covered(former_clips, taken_down)

    with use_listing_cache():
        is_taken_down[is_requested] = [is_covered(clip) for clip in manifest.iter_chosen_clips(is_requested)]
    return is_taken_down


def find_curated_under_former_name(
    manifest: Manifest, is_requested: NDArray[np.bool_], fragments: Iterable[pa.Table]
) -> list[str]:
    """Return the ids of the manifest's entries whose footage the ledger already holds under a former name.

    Args:
        is_requested: A mask of the entries to check, starting at the first row.
        fragments: The ledger's fragments, with the columns ``dataset`` and ``source_key``. They are read only if an
            entry has a former name.
    """
    is_candidate = is_requested.copy()
    for rows, batch in manifest.iter_row_batches(len(is_requested), ["path"]) if is_requested.any() else ():
        is_candidate[rows] &= np.asarray(pc.match_substring_regex(batch["path"], _RENAMED_PATH_PATTERN), bool)
    if not is_candidate.any():
        return []
    with use_listing_cache() as listing_cache:
        candidates = []
        for clip in manifest.iter_chosen_clips(is_candidate):
            # Skip a former name that today belongs to another member of the zip, because a ledger row with that name
            # refers to the other member.
            former_clips = (
                former_clip
                for former_clip in _list_former_clips(clip)
                if not listing_cache.is_present_name(former_clip.path)
            )
            candidates.append((clip, {(clip.dataset, former_clip.source_key) for former_clip in former_clips}))

    # Arrow's `is_in` would hash all former names again for each fragment.
    former_names = {name for _, names in candidates for name in names}
    curated_names = {
        name
        for fragment in (fragments if former_names else ())
        for name in zip(fragment["dataset"].to_pylist(), fragment["source_key"].to_pylist(), strict=True)
        if name in former_names
    }

    clip_ids = []
    for clip, names in candidates:
        if not curated_names.isdisjoint(names):
            clip_ids.append(clip.clip_id)
            if is_playlist(clip.path) and not names <= curated_names:
                logger.warning(
                    "%s is skipped, because the dataset has some of its segments as separate videos; to use all of it, "
                    "build into a new --out",
                    clip.source_key,
                )
    return clip_ids


def respell_paths(paths: pa.ChunkedArray) -> pa.ChunkedArray:
    """Give the members of the zips that the current listing cache has opened their present paths."""
    listing_cache = get_listing_cache()
    if not listing_cache.has_guessed_names:
        return paths
    candidates = paths.filter(pc.match_substring_regex(paths, _RENAMED_PATH_PATTERN)).unique()
    present_paths = pa.array([*map(listing_cache.respell, candidates.to_pylist())], paths.type)
    return pc.coalesce(present_paths.take(pc.index_in(paths, candidates)), paths)


def _is_any_covered(former_clips: Iterable[Clip], taken_down: TakedownKeys) -> bool:
    """Return whether anything was taken down from one of these entries."""
    return any(is_video_taken_down(clip, taken_down) or taken_down.may_show(vars(clip)) for clip in former_clips)


def _list_former_clips(clip: Clip) -> list[Clip]:
    """Return the entries as which earlier releases listed a member of a zip, or a playlist. Most entries have none."""
    if archive_and_member := split_member_path(clip.path):
        return [] if archive_and_member[1].isascii() else [*_iter_respelled_clips(clip, *archive_and_member)]
    return [*_iter_segment_clips(clip)] if is_playlist(clip.path) else []


def _iter_respelled_clips(clip: Clip, archive: str, member: str) -> Iterator[Clip]:
    """Yield a member of a zip under the names that other code pages give it, if its key is made from its path."""
    listing_cache = get_listing_cache()
    if not listing_cache.is_guessed(archive) or not (match := read_index(archive, fresh=False).find_spelling(member)):
        return
    top = f"{find_archive_root(listing_cache, archive)}/"
    name = normalise_nfc(clip.path.removeprefix(top))
    if not clip.source_key.endswith(name):
        return

    # A key omits the archive's top folder if that has the archive's name, which depends on the code page too.
    own_folder = normalise_nfc(get_archive_stem(posixpath.basename(archive))) + "/"
    for spelling in {spell_name(match.raw, code_page) or member for code_page in CODE_PAGES} - {member}:
        former_name = normalise_nfc(spelling)
        for key_end in {former_name, former_name.removeprefix(own_folder)}:
            yield replace(clip, path=f"{archive}!/{spelling}", source_key=clip.source_key.removesuffix(name) + key_end)


def _iter_segment_clips(clip: Clip) -> Iterator[Clip]:
    """Yield an entry for each file of a playlist that has a video's suffix. An unusable playlist has none."""
    from faceloom.video.playlists.discovery import CompositeSource, find_playlists

    listing_cache = get_listing_cache()
    folder, _, name = clip.path.rpartition("/")
    if listing_cache.stamp(clip.path)[0] == MISSING_SIZE:
        return
    for source in find_playlists(
        location(f"{folder}/"), [name], lambda key: listing_cache.stamp(f"{folder}/{key}")[0] != MISSING_SIZE
    ):
        for file in filter(is_video, (*source.files, *source.unused)) if isinstance(source, CompositeSource) else ():
            key = posixpath.normpath(posixpath.join(posixpath.dirname(clip.source_key), normalise_nfc(file)))
            yield replace(clip, path=f"{folder}/{file}", source_key=key, t0_s=0.0, t1_s=None)


def _iter_hidden_clip(clip: Clip, real_folder: str) -> Iterator[Clip]:
    """Yield a local entry under the hidden folder to which its own folder is a link, if that lies within the footage."""
    if "/." in real_folder and (path := normalise_nfc(clip.path)).endswith(f"/{clip.source_key}"):
        real_root = os.path.realpath(path.removesuffix(clip.source_key))
        real_path = f"{real_folder}/{posixpath.basename(clip.path)}"
        key = normalise_nfc(real_path.removeprefix(f"{real_root}/"))
        if real_path.startswith(f"{real_root}/") and is_hidden(key) and key != clip.source_key:
            yield replace(clip, path=real_path, source_key=key)


def _iter_unpacked_clip(clip: Clip) -> Iterator[Clip]:
    """Yield a member of an archive under the name that it has if the archive is unpacked into its own parent folder."""
    if archive_and_member := split_member_path(clip.path):
        archive, member = archive_and_member
        name = clip.path.removeprefix(f"{find_archive_root(get_listing_cache(), archive)}/")
        listed_name = normalise_nfc(f"{get_archive_stem(posixpath.basename(archive))}/{name}")
        key = clip.source_key.removesuffix(listed_name) + normalise_nfc(member)
        if clip.source_key.endswith(listed_name) and key != clip.source_key:
            yield replace(clip, path=unpack_path(clip.path), source_key=key)
