"""Make the JSON data from which ``assets/examples.js`` draws a card for each example, with its preview video.

An example is a sample, or footage that a rule has rejected, which is usually a stretch.
"""

import base64
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from faceloom.audit.cuts import add_cut_times
from faceloom.audit.page.budget import DecodeBudget
from faceloom.audit.page.displayable_samples import ExportLookup
from faceloom.audit.page.examples import Example
from faceloom.audit.page.export_media import get_exported_prompt, make_exported_preview
from faceloom.audit.page.fields import SampleFieldReader
from faceloom.audit.page.previews import Preview, make_sample_preview, make_source_previews
from faceloom.audit.sources import WITHHELD_NOTE
from faceloom.audit.sync_shifts import SHIFT_COLUMN, format_shift
from faceloom.audit.thresholds.reviews import format_stretch_id
from faceloom.curation.accounting.words import describe_stretch_outcome
from faceloom.curation.audio.transcript import WORDS_COLUMN
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.curated_source import SourceFinder
from faceloom.curation.rules.redecide import NO_RULE
from faceloom.curation.rules.statistics import own_texts
from faceloom.fingerprint import fingerprint
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.record_types import Row
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN
from faceloom.shards.decisions.sample_captions import SampleCaptions
from faceloom.shards.format.source_identity import SourceNames
from faceloom.shards.side_tables.trigger import add_trigger_word
from faceloom.storage.urls import is_remote

_MAX_TEXT_LENGTH = 400
"""The number of characters that an example shows of each text column."""


def build_example_cards(
    field_reader: SampleFieldReader,
    config: CurationConfig,
    export: ExportLookup | None,
    examples: Sequence[tuple[Example, Row]],
    source_names: SourceNames,
    withheld_rows: set[int],
    report_progress: Callable[[str], None],
    budget: DecodeBudget | None,
) -> list[dict[str, Any]]:
    """Return the JSON data of each example, with its preview video, its caption and its text columns.

    A sample is shown from the export if there is one, and otherwise from the dataset. Rejected footage is shown from its
    source video.

    Args:
        examples: Each example with its ledger row.
        withheld_rows: The row numbers of the examples whose source video must not be shown.
    """
    dataset = field_reader.dataset
    stretches = [_get_shown_stretch(example, row) for example, row in examples]
    if not is_remote(dataset):  # Reading the stored analysis would cost several requests per block.
        stretches = list(
            add_cut_times(dataset, config, stretches, ({**row, "part": row[BLOCK_COLUMN]} for _, row in examples))
        )
    shown = [(example, row, stretch) for (example, row), stretch in zip(examples, stretches, strict=True)]

    # An exported sample shows its exported prompt instead, so its caption is not read.
    captions = _read_captions(dataset, [row for example, row in examples if not export or example.rule != NO_RULE])
    text_columns = [name for name in own_texts(config) if name != WORDS_COLUMN]

    # This iterator has one preview for each of `rejected`, in the order in which the loop below needs them.
    rejected = [entry for entry in shown if entry[0].rule != NO_RULE and entry[0].row not in withheld_rows]
    sources = SourceFinder(dataset).find([row for _, row, _ in rejected], [row[BLOCK_COLUMN] for _, row, _ in rejected])
    requests = [
        (source, _make_preview_entry(source.clip, stretch), row.get("text_boxes") if example.has_row_values else None)
        for source, (example, row, stretch) in zip(sources, rejected, strict=True)
    ]
    source_previews = make_source_previews(requests, budget)

    cards = []
    for number, (example, row, stretch) in enumerate(iter_with_progress(shown, len(shown), "preview"), 1):
        caption = captions.get(row["clip_id"])
        if example.rule != NO_RULE:
            preview = Preview(None, WITHHELD_NOTE) if example.row in withheld_rows else next(source_previews)
        elif export:
            preview = make_exported_preview(export, row)
            caption = get_exported_prompt(export, row)
        else:
            preview = make_sample_preview(field_reader, row[BLOCK_COLUMN], row["clip_id"], row.get("text_boxes"))
        card = _describe_example(example, row, stretch, config) | {
            "source": source_names.format_row(row),
            "video": None if preview.video is None else base64.b64encode(preview.video).decode("ascii"),
            "note": preview.note,
        }
        if example.has_row_values:
            card["caption"] = caption
            texts = [[name, row[name][:_MAX_TEXT_LENGTH]] for name in text_columns if row.get(name)]
            if example.rule == NO_RULE and row.get(SHIFT_COLUMN):
                texts.append(["audio shifted", format_shift(row[SHIFT_COLUMN])])
            card["texts"] = texts
        cards.append(card)
        report_progress(f"{number} of {len(examples)} previews")
    return cards


def _get_shown_stretch(example: Example, row: Row) -> Row:
    """Return the stretch that an example shows, with the ``clip_id`` of its row.

    For an example that is a row, this is the stretch of its sample, or else the row's own time span. It has the row's
    outcome, which may be newer than the stretch's.
    """
    stretches = row.get("stretches") or ()
    if example.stretch is not None:
        return {**stretches[example.stretch], "clip_id": row["clip_id"]}

    # The row of a video's further sample has no stretches, but its own time span and face box.
    face = row.get("box") if row.get("of_clip") else None
    whole_span = {"t0_s": row["t0_s"], "t1_s": row["t1_s"], "lane": row.get("lane") or 0, "face": face}
    span = next((stretch for stretch in stretches if stretch["sample"] == row["clip_id"]), whole_span)
    return {**span, **{name: row[name] for name in ("clip_id", "outcome", "rule", "value", "threshold")}}


def _make_preview_entry(source: Clip, stretch: Row) -> Clip:
    """Return the manifest entry of a source, with the time span and the face box of a stretch."""
    return replace(source, t0_s=stretch["t0_s"], t1_s=stretch["t1_s"], box=stretch["face"])


def _read_captions(dataset: Path, rows: Sequence[Row]) -> dict[str, str]:
    """Return the captions of some ledger rows by ``clip_id``, with the dataset's trigger word added.

    The trigger is the word by which a prompt calls up what a model has learned from the dataset.
    """
    captions = SampleCaptions(dataset)
    text_by_id = dict[str, str]()
    for block in {row[BLOCK_COLUMN] for row in rows}:
        block_captions = captions.read(block, [row for row in rows if row[BLOCK_COLUMN] == block])
        text_by_id |= {
            clip_id: add_trigger_word(caption.text, captions.trigger) for clip_id, caption in block_captions.items()
        }
    return text_by_id


def _describe_example(example: Example, row: Row, stretch: Row, config: CurationConfig) -> dict[str, Any]:
    """Return what an example is and why it was rejected, as JSON data.

    ``cells`` are the id, source, start and end that name it in a table of reviews. ``mark`` is the key of its mark in
    the browser. An id alone would not do for that, because other footage may get the same id later.
    """
    span_s = [stretch["t0_s"], stretch["t1_s"]]
    example_id = row["clip_id"] if example.stretch is None else format_stretch_id(row["clip_id"], stretch["lane"])
    return {
        "rule": example.rule,
        "clip": row["clip_id"],
        "span": span_s,
        "why": None if example.rule == NO_RULE else describe_stretch_outcome(stretch, config),
        "cells": [example_id, row["source_key"], *span_s],
        "mark": fingerprint(id=example_id, span=span_s, outcome=stretch["outcome"], file=row.get("file_checksum"))[:16],
    }
