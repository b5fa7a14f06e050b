"""Released functions of ``faceloom.audit`` that Faceloom no longer calls.

The *ledger* is the dataset's table of per-clip results. A *what-if* applies other thresholds to it, and a *move* is a
clip whose outcome or rejecting rule then changes.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from types import MappingProxyType
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.audit.moves import _move_to_json, _write_moves_csv, moves_of
from faceloom.audit.page._fields import SampleFieldReader
from faceloom.audit.page.contents import _ChartBuilder
from faceloom.audit.page.previews import Preview, _make_sample_preview, _make_source_previews
from faceloom.audit.rejected_sheet import _write_sheets
from faceloom.audit.what_if import Columns, WhatIf, ledger_columns, what_if
from faceloom.curation._pipeline.judged import CuratedSource
from faceloom.curation.config import CurationConfig, reconfigured, recorded_config
from faceloom.curation.manifest.clips import Clip
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.finding import find_dataset
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import AnyPath, location


def write_moves(ledger: pa.Table, result: WhatIf, out: AnyPath) -> int:
    """Write the clips whose outcome or rule changes in ``result`` to ``out`` as CSV, and return their number.

    Raises:
        UserError: If ``out`` cannot be written, or exists and is not such a list.
    """
    return _write_moves_csv(moves_of(ledger, result), location(out))


def moves_as_json(ledger: pa.Table, result: WhatIf, most: int) -> list[Mapping[str, Any]]:
    """Return the clips whose outcome or rule changes in ``result``, as JSON objects.

    Args:
        most: The maximum number of clips to return.
    """
    return list(map(_move_to_json, islice(moves_of(ledger, result), most)))


def charts_and_controls(columns: Columns, kept: npt.NDArray[np.bool_], config: CurationConfig) -> dict[str, Any]:
    """Return the data for the audit page's histograms and controls.

    There is a histogram of every statistic and of every other value that rules limit, and a control for every setting
    that rules read. A control lists the charts in which it moves a limit. The first is one whose limit is the setting
    itself, if there is one.

    Args:
        kept: Whether each row of ``columns`` was kept.
    """
    charts = _ChartBuilder(config)
    charts.survey(columns, len(kept))
    charts.count(columns, kept)
    return charts.as_json()


def kept_preview(dataset: AnyPath, part: int, clip_id: str, text_boxes: Sequence[float] | None = None) -> Preview:
    """Return a preview of the beginning of a kept clip's sample, with its stored landmarks and ``text_boxes`` drawn on
    it.

    Args:
        part: The number of the dataset's part (group of shard files) that holds the sample.
    """
    return _make_sample_preview(SampleFieldReader(location(dataset)), part, clip_id, text_boxes)


def source_previews(
    clips: Sequence[Clip], text_boxes: Mapping[str, Sequence[float] | None] = MappingProxyType({})
) -> Iterator[Preview]:
    """Yield a preview of a few seconds from the middle of each clip, read from its source, with newly detected landmarks.

    A bad source raises no error. Its preview has no video, and a note with the reason.

    Args:
        text_boxes: The ledger's boxes of detected text, by clip id, which are drawn too.
    """
    return _make_source_previews([(CuratedSource(clip), clip, text_boxes.get(clip.clip_id)) for clip in clips])


def write_rejected(dataset: AnyPath, out: AnyPath, rows: pa.Table, by_source: bool = True) -> Iterator[Path]:
    """Write a contact sheet for each of the ledger's ``rows``, and yield its path.

    If a source cannot be read, the sheet says so in place of the images.

    Args:
        by_source: Name each sheet after its source rather than its clip id.

    Raises:
        UserError: If ``out`` cannot be written, the models are missing, or one of the rows was taken down.
    """
    # Each row gets one sheet. None stands for the row itself, rather than one of its rejected time spans.
    return _write_sheets(location(dataset), location(out), rows, [[None]] * len(rows), by_source)


def what_if_with_clips(
    dataset: AnyPath, source: str | None = None, overrides: Sequence[str] = ()
) -> tuple[WhatIf, pa.Table]:
    """Re-evaluate a dataset's rules under a changed configuration.

    Args:
        source: The configuration to apply. By default, it is the dataset's own.
        overrides: Changes to single settings of that configuration.

    Returns:
        The result, and the ledger that it was computed from, which also has each clip's source and time span.
    """
    dataset = find_dataset(dataset)
    recorded = recorded_config(DatasetRecord.load(dataset).config)
    changed_config = reconfigured(recorded, source, overrides)
    ledger = ClipTable(dataset).read([*ledger_columns(recorded), "source_key", "t0_s", "t1_s"])
    return what_if(ledger, recorded, changed_config), ledger
