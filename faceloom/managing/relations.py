"""Find which tracks are copies of one another, and which may show the same person, in one or several datasets.

The result is stored in ``relations.parquet``, beside each dataset's ledger. Its columns are joined to the ledger's
wherever samples are queried or selected, so neither the dataset nor anything that was made from it changes.

A *track* is one face, tracked through one shot, that has samples. The tracks of one video are compared separately,
because they may show different people.

The table has two results per track: ``copy_of`` is the id of a better track with the same footage, and ``person_group``
is an id that all tracks which may show one person share. In the ledger, ``person_id`` is the name that the user gave to
a track's person, and ``may_show`` a name that was given for its source, but may not be that of this face.

The ids in ``clip_id`` are hashes of names, so two datasets may use one id for different videos. The table therefore
also has the checksums of the videos that its ids refer to.
"""

import hashlib
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.duplicates.components import label_components
from faceloom.duplicates.copies import Link, find_links
from faceloom.duplicates.groups import (
    MIN_SIMILARITY,
    codes_of,
    read_kept_tracks,
)
from faceloom.duplicates.people import cluster_embeddings
from faceloom.duplicates.ranking import rank_tracks, sort_by_id
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.inventory import add_to_inventory
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.source_identity import identify_sources
from faceloom.shards.side_tables.relations import RELATIONS_NAME, SCHEMA
from faceloom.shards.side_tables.signatures import gather_signatures
from faceloom.storage.location import AnyPath
from faceloom.storage.whole_files import write_table

_MIN_COPY_FRACTION = 0.5
"""A track counts as a copy of a better track if that shows at least this fraction of it."""


@dataclass(frozen=True)
class Relations:
    """The counts of what :func:`relate` has found.

    Attributes:
        clips: The number of tracks in all datasets.
        unsigned: The number of tracks without a signature.
        copies: The number of tracks that are copies of a better one.
        recognised: The number of tracks with a face embedding.
        groups: The number of groups of tracks that may show the same person.
        largest: The number of tracks in the largest group.
    """

    clips: int
    unsigned: int
    copies: int
    recognised: int
    groups: int
    largest: int


def relate(roots: Sequence[AnyPath], min_similarity: float = MIN_SIMILARITY) -> Relations:
    """Find the copies and the people among the tracks of the datasets ``roots``, and store the result in each dataset.

    Among copies, the best track is the first of :func:`rank_tracks`. Tracks may show the same person if they are copies,
    share a person's name or a source, or if their face embeddings have a cosine similarity of at least
    ``min_similarity``. Videos of two datasets that have the same name are one source only if their bytes are equal too.

    Raises:
        UserError: If a dataset is missing, incomplete or damaged, is passed twice, or is in use by a takedown or by
            another such search.
    """
    datasets = list(map(find_dataset, roots))
    if len({root.absolute() for root in datasets}) < len(datasets):
        raise UserError("a dataset was passed twice; pass each one only once")
    with ExitStack() as leases:
        for root in datasets:
            # Check this first, so that no lease (lock file) is written into a folder that is not a dataset.
            DatasetRecord.load_complete(root)

            # The arguments are the command's name and what it writes. Commands that write something else can run
            # meanwhile.
            leases.enter_context(lease_for_writing(root, "copies", "copies"))
        return _compute_and_store_relations(datasets, min_similarity)


def _compute_and_store_relations(roots: Sequence[Path], min_similarity: float) -> Relations:
    """Compare the tracks of all datasets, write each dataset's ``relations.parquet``, and return the counts. The caller
    holds the leases.
    """
    records = [DatasetRecord.load_complete(root) for root in roots]
    ledgers = [read_kept_tracks(root) for root in roots]

    # ``order`` gives, for each track of ``signatures``, its row in the concatenated ledgers. A link is a pair of tracks
    # that show the same footage.
    with gather_signatures(roots, [ledger["clip_id"].combine_chunks() for ledger in ledgers]) as (signatures, order):
        tracks = pa.concat_tables(ledgers).take(pa.array(order))
        tracks = with_columns(tracks, source=identify_sources(tracks))
        links = find_links(signatures, codes_of(tracks["source"]))

        # Embeddings of different sizes cannot be compared, so ``persons`` has one entry per size, which is clustered on
        # its own.
        face_clusters = [
            (track_indices, cluster_embeddings(embeddings, min_similarity))
            for track_indices, embeddings in signatures.persons.values()
        ]

        # ``starts`` has the first row of each track's signature, and a track without a signature has no rows.
        num_signed = int(np.count_nonzero(np.diff(signatures.starts)))
    copy_of = _find_better_copies(tracks, links)
    group = _group_by_person(tracks, links, face_clusters)
    better_tracks = tracks.select(["clip_id", "file_checksum"]).take(pa.array(copy_of, mask=copy_of < 0))
    relations = with_columns(
        pa.table([tracks["clip_id"], better_tracks["clip_id"], _name_groups(tracks, group).take(group)], schema=SCHEMA),
        file_checksum=tracks["file_checksum"],
        copy_of_checksum=better_tracks["file_checksum"],
    )

    # The rows are in the order of the signatures. Restore that of the ledgers, and give each dataset its slice.
    ordered_relations = relations.take(pa.array(np.argsort(order)))
    start = 0
    for root, record, ledger in zip(roots, records, ledgers, strict=True):
        _write_relations(root, record, ordered_relations.slice(start, len(ledger)))
        start += len(ledger)
    return Relations(
        clips=len(tracks),
        unsigned=len(tracks) - num_signed,
        copies=int(np.count_nonzero(copy_of >= 0)),
        recognised=sum(len(track_indices) for track_indices, _ in face_clusters),
        groups=int(group.max(initial=-1)) + 1,
        largest=int(np.bincount(group).max(initial=0)),
    )


def _name_groups(tracks: pa.Table, group: npt.NDArray[np.int64]) -> pa.Array:
    """Return a distinct name for each group number, which normally is the smallest id among the group's tracks.

    If tracks of different videos have the same id and would both name their groups, each group gets a hash of that id
    and its source instead.
    """
    id_order = sort_by_id(tracks)
    _, first_in_group = np.unique(group[id_order], return_index=True)
    first_tracks = tracks.select(["clip_id", "source"]).take(id_order[first_in_group])
    names = first_tracks["clip_id"].combine_chunks()
    name_codes = codes_of(first_tracks["clip_id"])
    is_shared = np.bincount(name_codes)[name_codes] > 1
    hashes = [
        hashlib.blake2b(f"{track['clip_id']} {track['source']}".encode(), digest_size=8).hexdigest()
        for track in first_tracks.filter(is_shared).to_pylist()
    ]
    return pc.replace_with_mask(names, pa.array(is_shared), pa.array(hashes, pa.string()))


def _find_better_copies(tracks: pa.Table, links: Iterable[Link]) -> npt.NDArray[np.int64]:
    """Return, for each track, the index of the better track of which it is a copy, or -1."""
    rank = rank_tracks(tracks)

    # For each link, find which fraction of the worse track the better one also shows.
    worse_by_track: dict[int, list[int]] = {}
    for link in links:
        better_track = link.a
        worse_track = link.b
        shared_fraction = link.share_of_b
        if rank[link.b] < rank[link.a]:
            better_track = link.b
            worse_track = link.a
            shared_fraction = link.share_of_a
        if shared_fraction >= _MIN_COPY_FRACTION:
            worse_by_track.setdefault(better_track, []).append(worse_track)
    copy_of = np.full(len(tracks), -1)
    # Start with the best track, so that every copy points to a track that is not a copy itself.
    for better_track in sorted(worse_by_track, key=rank.__getitem__):
        if copy_of[better_track] < 0:
            for worse_track in worse_by_track[better_track]:
                if copy_of[worse_track] < 0:
                    copy_of[worse_track] = better_track
    return copy_of


def _group_by_person(
    tracks: pa.Table,
    links: Sequence[Link],
    face_clusters: Iterable[tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]],
) -> npt.NDArray[np.int64]:
    """Return a group number for each track. Tracks share one if they are connected by copied footage, a source, a name
    or a face.

    Args:
        face_clusters: For each embedding size, the indices of the tracks with such an embedding, and their cluster labels.
    """
    edges = [np.array([(link.a, link.b) for link in links], np.int64).reshape(-1, 2)]
    num_nodes = len(tracks)
    # Each source, name and face cluster becomes an extra node of the graph, to which its tracks are connected.
    for columns in (("source",), ("person", "may_show")):
        # The columns are concatenated, so that a name gets the same node in both. A position modulo the number of
        # tracks is then its track.
        codes = pc.dictionary_encode(pa.concat_arrays([tracks[name].combine_chunks() for name in columns]))
        valid_positions = np.flatnonzero(codes.is_valid().to_numpy(zero_copy_only=False))
        edges.append(
            np.column_stack([valid_positions % max(1, len(tracks)), codes.indices.drop_null().to_numpy() + num_nodes])
        )
        num_nodes += len(codes.dictionary)
    for track_indices, cluster_labels in face_clusters:
        edges.append(np.column_stack([track_indices, cluster_labels + num_nodes]))
        num_nodes += int(cluster_labels.max(initial=-1)) + 1
    a, b = np.concatenate(edges).T
    labels = label_components(a, b, num_nodes)

    # Drop the extra nodes, and number the groups consecutively.
    return np.asarray(np.unique(labels[: len(tracks)], return_inverse=True)[1], np.int64)


def _write_relations(root: Path, record: DatasetRecord, relations: pa.Table) -> None:
    """Write a dataset's ``relations.parquet``, stamped with the dataset's checksum, and add it to the inventory."""
    write_table(root / RELATIONS_NAME, relations.replace_schema_metadata({"base": record.checksum}))
    add_to_inventory(root, [RELATIONS_NAME])
