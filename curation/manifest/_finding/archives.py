"""An archive counts as the folder that has its name without the suffix."""

import re
from contextlib import suppress
from pathlib import Path

from faceloom.curation.manifest._finding.contents import FolderContents
from faceloom.curation.manifest._finding.names import is_hidden, is_system_folder, normalise_nfc
from faceloom.curation.manifest._listing import ListingConfig
from faceloom.curation.manifest._survey import ListingCache
from faceloom.storage._archives.entries import FormatError
from faceloom.storage._archives.names import get_archive_stem, is_archive, is_later_part, is_parquet, split_member_path
from faceloom.storage._archives.parquets import find_video_columns
from faceloom.storage._archives.parts import ArchiveFiles
from faceloom.storage._file_kinds import HEAD_BYTES, explain_placeholder_file

_OWN_FOLDERS = ("ledger", "outcomes")
"""Of a dataset and of an export."""
_OWN_SHARD = re.compile(r"/(?:shards|next)/part-\d{5,}\.[^/]+\.tar$|/part-\d{5,}\.base\.tar$")
"""By name, since a repack writes its record last."""


def find_archives(contents: FolderContents) -> list[str]:
    """The paths of the archives, or of their first parts. Hidden ones and Faceloom's own shards are no footage."""
    found: list[str] = []
    for folder, place in contents.places.items():
        names = {name for name in place.names if is_archive(name) and not is_hidden(place.prefix + name)}
        found += (f"{folder}/{name}" for name in names if not is_later_part(name, names))
    return sorted(path for path in found if not _OWN_SHARD.search(path))


def find_parquets(survey: ListingCache, contents: FolderContents) -> list[str]:
    """The Parquet files that hold videos. Faceloom's own are not opened, nor those that describe a tar."""
    places = contents.places
    paths = list[str]()
    own = tuple(f"{at}/" for at in places if any(f"{at}/{each}" in places for each in _OWN_FOLDERS))
    for folder, place in places.items():
        if (names := [*filter(is_parquet, place.names)]) and not (
            f"{folder}/".startswith(own) or split_member_path(folder)
        ):
            tars = {get_archive_stem(name) for name in place.names if is_archive(name)}
            paths += (
                f"{folder}/{name}" for name in names if get_archive_stem(name) not in tars and not is_hidden(name)
            )
    answers = survey.answers.read_cached(_holds_videos, {path: survey.version(path) for path in paths}, "table")
    return [path for path, answer in answers if answer is not False]  # opening it names the fault


def is_read_as_folder(file: Path, listing: ListingConfig) -> bool:
    """Whether the file is read like a folder: an archive, or a Parquet file that holds videos."""
    with suppress(OSError):  # reading it as a list gives the message
        if listing.as_shown and is_parquet(file.name) and not split_member_path(str(file)):
            return bool(_holds_videos(str(file)))
    return is_archive(file.name)


def _holds_videos(path: str) -> bool | None:
    """None if it is damaged. A pointer counts, so that it is explained."""
    (parts := ArchiveFiles.find(path)).require_range_requests()
    try:
        return bool(find_video_columns(parts))
    except FormatError:
        return True if explain_placeholder_file(parts.read(0, HEAD_BYTES)) else None


def find_archive_root(survey: ListingCache, archive: str, listing: ListingConfig | None = None) -> str:
    """The folder that was packed: ``talks.zip!/talks`` if everything lies in that, or else ``talks.zip!``."""
    listing = listing or survey.listing
    inside = set()
    if known := survey.tops.get((archive, listing.as_shown)):
        return known
    for folder, names in survey.walk(top := f"{archive}!", listing):
        inside.update(names if folder == top else [folder[len(top) :].split("/")[1] + "/"] * bool(names))
    shown = [name for name in inside if not is_hidden(name) and not is_system_folder(name.rstrip("/"))]
    is_named_so = [*map(normalise_nfc, shown)] == [normalise_nfc(get_archive_stem(archive.rpartition("/")[2])) + "/"]
    return survey.tops.setdefault((archive, listing.as_shown), f"{top}/{shown[0][:-1]}" if is_named_so else top)


def unpack_path(path: str) -> str:
    """Where a member, or a folder of members, would lie if it were unpacked into the folder of its archive."""
    inside = split_member_path(path)
    return f"{inside[0].rpartition('/')[0]}/{inside[1]}".rstrip("/") if inside else path
