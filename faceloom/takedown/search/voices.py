"""Find the tracks that stay after a takedown, but in whose audio the removed person may be heard.

All samples of a video share its audio, so a listener's sample has the words of the speaker.
"""

from collections.abc import Iterator
from itertools import groupby
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.decisions.places import iter_ledger_fragments, read_sample_spans
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import decode_field
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.receipts import TakedownKeys
from faceloom.takedown.erasure.face_tracks import StoredFaceTrack
from faceloom.takedown.rows import qualify_names
from faceloom.takedown.search.recognition import add_face_track_names, to_stored_face_tracks


def find_face_tracks_with_voice(
    root: Path, samples: pa.Table, neighbours: pa.Table, keys: TakedownKeys
) -> list[StoredFaceTrack]:
    """Return the face tracks with speech whose video loses somebody, or has lost somebody in a takedown that is repeated.

    Args:
        samples: The ledger rows of the samples that stay in the dataset ``root``.
        neighbours: Those of them whose video loses somebody now.
        keys: The receipt keys of the takedown, and of the earlier ones that it continues.
    """
    names = qualify_names(samples, "source_key")
    is_neighbour = pc.is_in(samples["clip_id"], neighbours["clip_id"].combine_chunks())
    # Add the videos that have lost something before, which have a `partial`, `closed` or `lost` key. Ignore the `lost`
    # keys if a licence was taken down: a video that was removed for its licence gets one too, and may have returned
    # under another licence without having lost anybody.
    kinds = {"partial": samples["file_checksum"], "closed": names} | ({} if keys.knows("licence") else {"lost": names})
    for kind, column in kinds.items():
        values = column.unique().drop_null()
        is_neighbour = pc.or_(is_neighbour, pc.is_in(column, values.filter(keys.among(kind, values))))
    samples = samples.filter(is_neighbour)
    samples = samples.filter(pc.is_in(samples["clip_id"], pa.array(_iter_ids_with_speech(root, samples), pa.string())))
    if not len(samples):
        return []

    people = read_people(root)
    face_tracks = to_stored_face_tracks(
        add_face_track_names(people.filter(pc.is_in(people["track"], get_track_ids(samples))))
    )
    known_tracks = pa.array([face_track.track for face_track in face_tracks], pa.string())
    return [
        *face_tracks,
        *_make_face_tracks(root, samples.filter(pc.invert(pc.is_in(get_track_ids(samples), known_tracks)))),
    ]


def _iter_ids_with_speech(root: Path, samples: pa.Table) -> Iterator[str]:
    """Yield the ids of the samples that have audio, unless curation has measured that nobody speaks in it.

    ``longer`` in a sample's ``meta.json`` is a longer time span around the sample, which exports may use. A sample that
    has one counts if any sample of its video in the same block has audio. Exports take that span's audio from the
    source, and its speech is not measured.
    """
    rows = samples.select(["part", "clip_id"]).sort_by("part").to_pylist()
    for block, block_rows in groupby(rows, lambda row: row["part"]):
        ids = {row["clip_id"] for row in block_rows}
        ((_, fragment),) = iter_ledger_fragments(root, ["clip_id", "source_key", "outcome", "speech_share"], [block])
        speechless_ids = set[str]()
        if "speech_share" in fragment.column_names:
            speechless_ids.update(fragment.filter(pc.field("speech_share") == 0)["clip_id"].to_pylist())
        try:
            metas = _read_video_metas(root, block, fragment, ids)
            audible_sources = {meta["source_key"] for meta in metas.values() if meta["audio"] != "none"}
            for sample in ids:
                meta = metas[sample]
                has_longer_audio = "longer" in meta and meta["source_key"] in audible_sources
                if has_longer_audio or (meta["audio"] == "kept" and sample not in speechless_ids):
                    yield sample
        except DamageError, KeyError:  # Damage must neither stop a takedown nor hide anything from it.
            yield from ids


def _read_video_metas(root: Path, block: int, fragment: pa.Table, ids: set[str]) -> dict[str, dict[str, Any]]:
    """Return the ``meta.json`` of each sample in a block that comes from the same video as one of ``ids``, by its id."""
    source_by_id = {row["clip_id"]: row["source_key"] for row in fragment.to_pylist() if row["outcome"] == "kept"}
    sources = {source_by_id[sample] for sample in ids}
    index = read_index(index_path(root, block))
    return {
        sample: decode_field("meta.json", read_field(tar_path(root, block), index.entry(sample, "meta.json")))
        | {"source_key": source}
        for sample, source in source_by_id.items()
        if source in sources
    }


def _make_face_tracks(root: Path, samples: pa.Table) -> Iterator[StoredFaceTrack]:
    """Yield a face track for each track of ``samples``, for a dataset that has not identified its people."""
    spans = read_sample_spans(root, sorted(samples["part"].unique().to_pylist()))
    spans = spans.filter(pc.is_in(spans["clip_id"], samples["clip_id"].combine_chunks())).sort_by("track")
    for track, track_rows in groupby(spans.to_pylist(), lambda row: row["track"]):
        rows = list(track_rows)
        yield StoredFaceTrack(
            name=track,
            clip_id=rows[0]["clip_id"],
            part=rows[0]["part"],
            dataset=rows[0]["dataset"],
            source_key=rows[0]["source_key"],
            lane=0,
            t0_s=min(row["t0_s"] or 0.0 for row in rows),
            t1_s=max(row["t1_s"] or 0.0 for row in rows),
            face=rows[0]["face"],
            track=track,
            sure=False,
        )
