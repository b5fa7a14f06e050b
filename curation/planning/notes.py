"""Compose the notes about a run and its videos that several commands print."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom import __version__
from faceloom.curation.accounting.words import describe_rejection
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Manifest
from faceloom.curation.plan import CurationPlan
from faceloom.curation.stored_settings import kept_defaults
from faceloom.host.messages.plural import pluralize
from faceloom.host.messages.terminal import escape_unprintable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.receipts import PERSON_COLUMNS, TakedownKeys

_MAX_NAMED_SOURCES = 10
"""The number of withheld sources that a note names."""


def describe_later_run(out: Path, record: DatasetRecord) -> str:
    """Return the note for a run that writes to a dataset that was begun with former algorithms."""
    return (
        f"{out} was started with the algorithms of version {record.begun_by}; its finished samples stay, and new ones "
        f"get those of version {__version__}. To redo all of them, build into a new folder with --reuse"
    )


def plan_notes(plan: CurationPlan, given: CurationConfig) -> Iterator[str]:
    """Yield a note for each way in which a plan differs from what the user may expect.

    Args:
        given: The configuration that the user passed, before it was adjusted to the existing dataset.
    """
    if former_defaults := kept_defaults(given, plan.config):
        yield f"{plan.out} was started with different defaults, which still apply to it: {', '.join(former_defaults)}"
    if plan.later_run is not None:
        yield describe_later_run(plan.out, plan.record)

    if plan.additions is not None and plan.additions.num_taken_down:
        clips_text = pluralize(plan.additions.num_taken_down, "video")
        yield f"{plan.out} skips {clips_text} of {plan.manifest.path} because of a full or partial takedown"
        yield from _describe_withheld_sources(plan.original_manifest, plan.additions.taken_down)
    if plan.finished:
        return
    if unused_columns := plan.manifest.ignored_columns:
        yield (
            f"{plan.manifest.path}: these columns are ignored: {', '.join(unused_columns)}; to keep their values, "
            "move them into the column labels"
        )
    if note := stand_in_note(plan.config):
        yield note
    if plan.config.people.find and not plan.config.run.store_analysis:
        yield (
            "people.find has no effect unless the analysis, which holds the embeddings, is stored; add --set "
            "run.store_analysis=true"
        )


def _describe_withheld_sources(manifest: Manifest, taken_down: TakedownKeys) -> Iterator[str]:
    """Yield a note on the sources that are excluded only because their person has a name that was taken down, if any."""
    if not (taken_down.knows("person") or taken_down.knows("name")):
        return

    # The dict serves as an ordered set. The person columns hold the names that the manifest gives to a video's people.
    # A source that was itself taken down (`has`) is not listed.
    withheld_sources: dict[str, None] = {}
    for _, rows in manifest.iter_row_batches(None, ["dataset", "source_key", *PERSON_COLUMNS]):
        for column in PERSON_COLUMNS:
            taken_down_names = pa.array(
                filter(taken_down.has_name, rows[column].unique().to_pylist()), rows[column].type
            )
            for row in rows.filter(pc.is_in(rows[column], taken_down_names)).to_pylist():
                if not taken_down.has({name: row[name] for name in ("dataset", "source_key")}):
                    withheld_sources[escape_unprintable(f"{row['source_key']} ({row[column]})")] = None
    if withheld_sources:
        total_text = f", … {len(withheld_sources):,} in all" if len(withheld_sources) > _MAX_NAMED_SOURCES else ""
        yield (
            f"{', '.join(list(withheld_sources)[:_MAX_NAMED_SOURCES])}{total_text}: withheld, because a person with "
            "this name was taken down; if this is someone else, use a different name for them in the list"
        )


def why_not_kept(row: Mapping[str, Any]) -> str:
    """Return why the video of a ledger row was rejected or failed. For a failure, the path and the remedy are removed."""
    if row["outcome"] == "failed":
        return str(row["message"]).removeprefix(row["path"]).lstrip(": ").partition(";")[0]
    return describe_rejection(row, config=None)


def stand_in_note(config: CurationConfig) -> str | None:
    """Return a note if samples get raw pixels in place of SigLIP's face tokens, and otherwise None."""
    if config.face.encoder != "patches":
        return None
    return (
        "the face tokens are raw pixels (face.encoder=patches), which cannot be used to train SkyReels-A1; to get "
        "SigLIP tokens, curate with --set face.encoder=siglip, or add them afterwards with: faceloom add DATASET "
        "face-tokens"
    )
