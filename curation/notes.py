"""Sentences about a run and its clips that several commands print."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._time.words import describe_rejection
from faceloom.curation.config import CurationConfig, kept_defaults
from faceloom.curation.manifest.clips import Manifest
from faceloom.curation.manifest.ingest import _escape_unprintable
from faceloom.curation.preflight import CurationPlan, stand_in_note
from faceloom.curation.rules.redecide import StatisticColumns
from faceloom.host._plural import pluralize
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._side_tables.receipts import _PERSON_COLUMNS, KeptOut
from faceloom.shards.schema import HEIGHT

_NAMED = 10


def plan_notes(plan: CurationPlan, given: CurationConfig) -> Iterator[str]:
    """Where ``plan`` differs from what a user who gave these settings may expect, one sentence each."""
    if kept := kept_defaults(given, plan.config):
        yield f"{plan.out} was begun with other defaults, which still apply to it: {', '.join(kept)}"
    if plan.additions is not None and plan.additions.refused:
        clips = pluralize(plan.additions.refused, "clip")
        yield f"{plan.out} takes nothing more from {clips} of {plan.manifest.path}, taken down wholly or in part"
        yield from _name_withheld(plan._original_manifest, plan.additions.taken_down)
    if plan.finished:
        return
    if unused := plan.manifest.unused:
        yield f"{plan.manifest.path}: not used: {', '.join(unused)}; put anything worth keeping in labels"
    if note := stand_in_note(plan.config):
        yield note
    if plan.config.people.find and not plan.config.run.store_analysis:
        yield "people.find has no effect, because embeddings are kept in the analysis; add --set run.store_analysis=true"


def _name_withheld(manifest: Manifest, taken_down: KeptOut) -> Iterator[str]:
    """The rows that stay out for their person's name alone."""
    if not (taken_down.knows("person") or taken_down.knows("name")):
        return
    withheld: dict[str, None] = {}
    for _, rows in manifest._iter_row_batches(None, ["dataset", "source_key", *_PERSON_COLUMNS]):
        for column in _PERSON_COLUMNS:
            names = pa.array(filter(taken_down._has_name, rows[column].unique().to_pylist()), rows[column].type)
            for row in rows.filter(pc.is_in(rows[column], names)).to_pylist():
                if not taken_down.has({name: row[name] for name in ("dataset", "source_key")}):
                    withheld[_escape_unprintable(f"{row['source_key']} ({row[column]})")] = None
    if withheld:
        more = f", … {len(withheld):,} in all" if len(withheld) > _NAMED else ""
        yield (
            f"{', '.join(list(withheld)[:_NAMED])}{more}: withheld, because a person of this name was taken down; if this "
            "is somebody else, give them another name in the list"
        )


def why_not_kept(row: Mapping[str, Any], config: CurationConfig | None = None) -> str:
    """What is wrong with the rejected or failed clip in a row of the ledger, without its path and the remedy."""
    if row["outcome"] == "failed":
        return str(row["message"]).removeprefix(row["path"]).lstrip(": ").partition(";")[0]
    return describe_rejection(row, config)


def _describe_small_faces(dataset: Path, config: CurationConfig) -> str | None:
    """How many samples show a smaller face than the rule on its size suggests, and what to set; None if none does."""
    least = config.character.min_face_window_share
    samples = 0
    small = 0
    for batch in ClipTable(dataset).iter_batches(["outcome", "face_crop_share", "face_height_px", "upscale"]):
        kept = StatisticColumns(batch.filter(pc.equal(batch["outcome"], "kept")))
        share = kept["face_height_px"] * kept["upscale"] / HEIGHT  # all that earlier releases stored
        if "face_crop_share" in kept:
            share = np.where(np.isnan(kept["face_crop_share"]), share, kept["face_crop_share"])
        samples = samples + len(share)
        small = small + int((share < least - 1e-6).sum())
    if not small:
        return None
    setting = "window.tile=true" if config.crop.mode == "portrait" else "crop.mode=portrait"
    return (
        f"in {small} of {pluralize(samples, 'sample')}, the face fills less than {100 * least:g} % of the height, because "
        f"character.min_face_window_share judges only the tightest crop; to avoid that, curate with --set {setting}, "
        "or use faceloom build"
    )
