"""Finds the sources whose files are no longer the files that were judged."""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._sources.tables import Flags, hash_originals, is_in_array, parse_sizes, to_bool_mask
from faceloom.curation._pipeline.contents import SourceChecksumReader
from faceloom.shards._format.commits import is_newer_than_block
from faceloom.shards._side_tables.sources import strip_audio_checksums


def find_changed(
    dataset: Path, listed: pa.Table, judged: pa.Table, seen: pa.Table, contents: SourceChecksumReader
) -> tuple[Flags, Flags]:
    """Which sources have changed, and which could not be read to find out. The tables have the same sources in each row.

    A file is read only if it has another stamp than it was ``seen`` with, and the size that was ``judged``.
    """
    was_seen = to_bool_mask(seen["source"].is_valid())
    has_checksum = to_bool_mask(judged["checksum"].is_valid())
    is_there = to_bool_mask(listed["stamp"].is_valid())
    # A kill may have come between storing a stamp and storing the revision that it holds for.
    interrupted = to_bool_mask(pc.not_equal(listed["revision"], seen["revision"]))
    suspect = is_there & (interrupted | ~to_bool_mask(pc.equal(listed["stamp"], seen["stamp"])))
    size = pc.coalesce(parse_sizes(judged["checksum"]), seen["size"])
    resized = to_bool_mask(pc.not_equal(listed["size"], size)) & to_bool_mask(
        pc.greater_equal(pc.min_element_wise(listed["size"], size), 0)
    )
    never_read = ~has_checksum & to_bool_mask(judged["failed"])
    older = never_read & is_there & ~was_seen
    files = zip(listed["path"].filter(older).to_pylist(), judged["part"].filter(older).to_pylist(), strict=True)
    never_read[older] = [is_newer_than_block(path, dataset, part) for path, part in files]
    changed = (suspect & (resized | never_read | (interrupted & ~has_checksum))) | (
        is_there & to_bool_mask(judged["stale"])
    )

    to_read = suspect & has_checksum & ~changed
    unread = np.zeros(len(listed), bool)
    now = contents.read(listed.filter(to_read))
    was = judged["checksum"].filter(to_read)
    # Audio that was deleted changes nothing. Older datasets have no checksum for audio that they did not use.
    with_audio = _has_audio(now) & (_has_audio(was) | was_seen[to_read])
    with_audio &= to_bool_mask(judged["duplicate_of"].is_null())[to_read]
    changed[to_read] = to_bool_mask(pc.not_equal(strip_audio_checksums(now), strip_audio_checksums(was))) | (
        with_audio & to_bool_mask(pc.not_equal(now, was))
    )
    unread[to_read] = to_bool_mask(now.is_null())
    # A duplicate was rejected unseen, for the sake of an original that is gone now.
    return changed | (is_there & is_in_array(hash_originals(judged), listed["source"].filter(changed))), unread


def _has_audio(checksums: pa.Array | pa.ChunkedArray) -> Flags:
    return to_bool_mask(pc.match_substring(checksums, "+"))
