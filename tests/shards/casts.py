"""Writes a dataset with a ``people.parquet`` that says what a test wants, without any embedding."""

from dataclasses import dataclass, replace

import pyarrow as pa

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Rejected
from faceloom.shards.side_tables.people import SCHEMA, write_people
from tests.curation.ledgers import decided, write_whole_dataset


@dataclass(frozen=True)
class Role:
    """A face track with ``samples`` of 4 s, and then a rejected ``lost_s``. Without a ``person``, the table lacks it."""

    person: str | None
    t0_s: float = 0.0
    lane: int = 0
    samples: int = 1
    lost_s: float = 0.0
    name: str | None = None
    may_be: tuple[str, ...] = ()
    chosen: bool = True
    yaw_deg: float = 10.0


def scene(source, *roles, path=None, empty=(), dataset="set", **fields):
    """The rows of a clip in the ledger, and its face tracks. ``empty`` is a span in which nobody is seen."""
    whole = Clip(dataset, source, str(path or f"/nowhere/{source}"), **fields)
    rows, face_tracks = [], []
    stretches = [Stretch(None, *empty, "rejected", "no_face", 0.0, 1.0)] if empty else []
    for role in roles:
        face, track = (0.1 + 0.3 * (role.lane % 3), 0.2, 0.3 + 0.3 * (role.lane % 3), 0.6), None
        for t0_s in (role.t0_s + 4 * number for number in range(role.samples)):
            clip = replace(whole, t0_s=t0_s, t1_s=t0_s + 4, box=face) if rows else whole
            track = track or clip.clip_id
            further = {"of_clip": whole.clip_id if rows else None, "window": len(rows)}
            rows.append(replace(decided(yaw_p95_deg=role.yaw_deg), clip=clip, track=track, lane=role.lane, **further))
            stretches.append(Stretch(role.lane, t0_s, t0_s + 4, "kept", sample=clip.clip_id, face=face))
        end_s = role.t0_s + 4 * role.samples + role.lost_s
        if role.lost_s:
            stretches.append(Stretch(role.lane, end_s - role.lost_s, end_s, "rejected", "yaw", 61.0, 45.0, face=face))
        if role.person:
            where = {"clip_id": whole.clip_id, "dataset": dataset, "source_key": source, "t1_s": end_s, "face": face}
            who = {
                "lane_id": f"{source} {len(face_tracks)}"
                if dataset == "set"
                else f"{dataset}/{source} {len(face_tracks)}",
                "track": track,
                "person_name": role.name,
                "sure": not role.may_be,
            }
            face_tracks.append(vars(role) | where | who)
    rows = rows or [replace(decided(), clip=whole, outcome=Rejected("yaw", 61.0, 45.0))]
    return [replace(rows[0], stretches=stretches), *rows[1:]], face_tracks


def in_file(checksum, video):
    """The rows of a clip and what goes with them, as read from a file with this checksum."""
    rows, rest = video
    return [replace(row, file_checksum=checksum) for row in rows], rest


def with_face_tracks(root, scenes):
    """Write the table of a dataset that has a block for each of the ``scenes``."""
    face_tracks = [
        face_track | {"part": block} for block, (_, face_tracks) in enumerate(scenes) for face_track in face_tracks
    ]
    write_people(root, pa.Table.from_pylist(face_tracks, SCHEMA))
    return root


def cast(root, *scenes):
    """A complete dataset of the ``scenes``."""
    record = write_whole_dataset(root, [rows for rows, _ in scenes])
    record.model_copy(update={"manifest": record.manifest.of(record.manifest.sha256, len(scenes), 1)}).save(root)
    return with_face_tracks(root, scenes)
