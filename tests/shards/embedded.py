"""Writes a dataset whose face tracks have given embeddings."""

from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa

from faceloom.curation.accounting.stretches import Stretch
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.curation.stored_settings import migrate
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, ledger_path
from faceloom.shards.side_tables.analysis import write_analysis
from faceloom.shards.side_tables.people import EMBEDDING_COLUMNS, EMBEDDINGS_TABLE
from tests.curation import ledgers


def face(person, view=0, noise=0.25):
    """An embedding. Two views of a person are about ``noise`` apart, and two people 0.85."""
    own, change = (np.random.default_rng(list(seed.encode())).normal(size=128) for seed in (person, f"{person} {view}"))
    return (0.8 * own + noise * change) / 16


@dataclass(frozen=True)
class Seen:
    """A face track. It has a sample, unless a ``rule`` rejects it. Its ``embedding`` may be None."""

    embedding: object
    t0_s: float = 0.0
    lane: int = 0
    rule: str | None = None
    frames: int = 5
    face_height_px: float = 200.0
    turn_deg: float = 10.0
    stranger: object = None
    seconds: float = 6.0
    box: tuple | None = None

    @property
    def face(self):
        return self.box or (0.05 + 0.25 * self.lane, 0.25, 0.25 + 0.25 * self.lane, 0.75)


def video(name, *face_tracks, person_id=None, dataset="set", checksum=None):
    """The rows of a clip in the ledger, and its table of embeddings."""
    whole = Clip(dataset, name, f"/{name}", person_id=person_id, licence="CC0")
    if len(face_tracks) > 1 and any(seen.rule is None for seen in face_tracks):
        whole = replace(whole, person_id=None, may_show=person_id)
    rows, stretches, embedded = [], [], []
    for seen in face_tracks:
        when = {"lane": seen.lane, "t0_s": seen.t0_s, "t1_s": seen.t0_s + seen.seconds, "face": seen.face}
        if seen.rule is None:
            clip = replace(whole, t0_s=seen.t0_s, t1_s=when["t1_s"], box=seen.face) if rows else whole
            further = {"of_clip": whole.clip_id, "window": len(rows)} if rows else {}
            rows.append(Decision(clip, Kept(), track=clip.clip_id, lane=seen.lane, **further))
            stretches.append(Stretch(**when, outcome="kept", sample=clip.clip_id))
        else:
            stretches.append(Stretch(**when, outcome="rejected", rule=seen.rule, value=1.0, threshold=0.0))
        if seen.embedding is not None:
            best = {"best_s": seen.t0_s + 3, "best_box": seen.face, "embedding": list(seen.embedding)}
            embedded.append(vars(seen) | when | best | {"clip_id": whole.clip_id, "key": "", "network": "dlib"})
    rows = rows or [Decision(whole, Rejected(face_tracks[0].rule, 1.0, 0.0))]
    rows = [replace(row, file_checksum=checksum) for row in rows]
    schema = pa.schema({"clip_id": pa.string(), "key": pa.string(), **EMBEDDING_COLUMNS})
    return [replace(rows[0], stretches=stretches), *rows[1:]], pa.Table.from_pylist(embedded, schema)


def embedded_dataset(root, *videos, is_former=False, **settings):
    """A complete dataset with a block for each video, before people are found. If there is one already, it has grown."""
    continues = (DatasetRecord.load(root).checksum,) if (root / RECORD_NAME).exists() else ()
    record = ledgers.write_whole_dataset(root, [rows for rows, _ in videos])
    manifest = record.manifest.of(record.manifest.sha256, 0, 1, (1,) * len(videos))
    config = migrate(record.config | {"people": {"find": True, **settings}})
    if is_former:
        del config["people"]["strict"]
    record.model_copy(update={"config": config, "continues": continues, "manifest": manifest}).save(root)
    for block, (_, table) in enumerate(videos):
        write_analysis(root, block, [{EMBEDDINGS_TABLE: table}], ledger_path(root, block).read_bytes())
    return root
