"""Draw contact sheets for ``faceloom inspect``, which show what each sample contains, as read back from its shard.

The sheet of a sample has frames with their landmarks, the same frames under the flow mask, the aligned face, the
reference frame, the provenance and every statistic. This lets the user see a bad sample exactly as training would get
it.

This module also selects the rejected footage that :mod:`faceloom.audit.sheets.rejected_footage` draws. That is either a
rejected row of the ledger, or a rejected stretch.

The *flow mask* holds the motion of the pixels that move more than their frame's mean, averaged onto the grid of the
latents. The SkyReels-A1 paper weights the loss by it. A short sample is padded by repeating its last frame, and
``n_valid`` in its metadata counts the frames without that padding.
"""

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.explain import resolve_name
from faceloom.audit.sheets.heat import FLOW_TITLE, LEGEND_HEIGHT, draw_legend, overlay_heatmap
from faceloom.audit.sheets.layout import (
    BACKGROUND,
    FAINT,
    GAP,
    LINE,
    SHEET_WIDTH,
    STATISTICS_HEIGHT,
    THUMB_HEIGHT,
    THUMB_WIDTH,
    THUMBS,
    Picture,
    draw_statistics,
    free_path,
    is_sheet,
    paste,
    resized,
    sheet_name,
    write_sheet,
    write_text,
)
from faceloom.audit.sheets.rejected_footage import write_sheets
from faceloom.audit.views import views
from faceloom.curation.flow.config import STRIDE
from faceloom.curation.samples import iter_kept_sample_ids, kept_samples
from faceloom.errors import UserError
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.record_types import Row
from faceloom.runtime.failures import make_write_error
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.ledger_columns import to_display_rules
from faceloom.shards.reading.motion_weight import motion_weight
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.shards.side_tables.people import COLUMNS, join_people_columns, read_people
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.video import decode_video
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import refuse_foreign

_FRAME_STEP = 2 * STRIDE
"""The distance between the frames shown. It is a multiple of the frames per latent, so each is the last frame of a
latent.
"""
_LARGE_IMAGE_HEIGHT = 384
"""The height of the aligned face and of the reference frame on the sheet, in pixels."""


def inspect(
    dataset: AnyPath,
    out: AnyPath,
    clip: str | None = None,
    rules: Sequence[str] | None = None,
    max_sheets: int | None = None,
    by_source: bool = True,
) -> Iterator[Path]:
    """Write contact sheets into the folder ``out``, and yield the path of each as soon as it is written.

    By default, every kept sample is drawn.

    Args:
        clip: Draw only the videos and samples with this id, source key or path. Their rejected stretches are drawn too.
        rules: Draw only the videos and stretches that one of these rules rejected. An empty sequence stands for any
            rule.
        max_sheets: The maximum number of sheets of rejected footage, or None for no limit.
        by_source: Name each sheet after its source and time span. Otherwise it is named after its ``clip_id``.

    Raises:
        UserError: If there is nothing to draw, if a shard is damaged, if another file has the name of a sheet, or if
            ``out`` cannot be written.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    if clip is None and rules is None:
        yield from _write_kept_sheets(dataset, out, None, by_source)
        return

    ledger = views(dataset)["ledger"]
    row_filter = pc.scalar(True)
    if clip is not None:
        # This turns the path of a video into its source key, or into ``dataset/key``.
        clip = resolve_name(dataset, clip)
        qualified_keys = pc.binary_join_element_wise(pc.field("dataset"), pc.field("source_key"), pc.scalar("/"))
        row_filter = (pc.field("clip_id") == clip) | (pc.field("source_key") == clip) | (qualified_keys == clip)
    rejected_rows, stretches = _find_rejected(ledger.to_batches(filter=row_filter), ledger.schema, rules, max_sheets)

    # If nothing was rejected and nothing was kept, `_write_kept_sheets` raises the error that says why.
    if rules is None and (
        not len(rejected_rows) or ledger.count_rows(filter=row_filter & (pc.field("outcome") == "kept"))
    ):
        yield from _write_kept_sheets(dataset, out, clip, by_source)
    elif not len(rejected_rows):
        name_text = "" if clip is None else f" with the id or name {clip}"
        raise UserError(
            f"{dataset} has no video{name_text} that was rejected{' by ' + ' or '.join(rules or ()) if rules else ''}"
        )
    yield from write_sheets(dataset, out, rejected_rows, stretches, by_source)


def _find_rejected(
    batches: Iterable[pa.RecordBatch], schema: pa.Schema, rules: Sequence[str] | None, max_sheets: int | None
) -> tuple[pa.Table, list[list[Row | None]]]:
    """Select the rejected ledger rows and stretches to draw.

    Args:
        rules: The rules whose rejections are wanted. None or an empty sequence stands for all rules.
        max_sheets: The maximum number of entries to select in total, or None for no limit.

    Returns:
        The rows that have something to draw, and a list of entries for each. An entry is a stretch, with its position
        in the row as ``number``. The entry None is the rejected row itself, and stands for all stretches with the row's
        own rule.
    """

    def is_wanted(stretch: Row) -> bool:
        return stretch["outcome"] == "rejected" and (not rules or stretch["rule"] in rules)

    rows = []
    stretches_per_row = []
    num_remaining = sys.maxsize if max_sheets is None else max_sheets
    for batch in batches:
        # Users know the rule `no_face` as `face_lost` if the stretch has a face box, so filter by these displayed
        # names.
        flat_stretches = pc.list_flatten(batch["stretches"])
        stretch_rules = to_display_rules(flat_stretches.field("rule"), flat_stretches.field("face"))
        if rules and {*stretch_rules.unique().to_pylist(), *batch["rule"].unique().to_pylist()}.isdisjoint(rules):
            continue

        # The names are in the order of the flattened stretches, so the loop below must take one for every stretch.
        rule_names = iter(stretch_rules.to_pylist())
        for row_index, row in enumerate(batch.select(["outcome", "rule", "stretches"]).to_pylist()):
            row_stretches: list[Row | None] = [None] * is_wanted(row)
            stretches = [
                stretch | {"rule": next(rule_names), "number": number}
                for number, stretch in enumerate(row["stretches"] or ())
            ]
            row_stretches += [stretch for stretch in stretches if is_wanted(stretch) and stretch["rule"] != row["rule"]]
            if row_stretches := row_stretches[:num_remaining]:
                rows.append(batch.take([row_index]))
                stretches_per_row.append(row_stretches)
                num_remaining -= len(row_stretches)
        if not num_remaining:
            break
    return pa.Table.from_batches(rows, schema), stretches_per_row


def _write_kept_sheets(dataset: Path, out: Path, clip: str | None, by_source: bool) -> Iterator[Path]:
    """Write the sheets of all kept samples, or of those with the id or source key ``clip``, and yield their paths.

    Args:
        by_source: Name each sheet after the sample's source and time span instead of its id.
    """
    kept_ids = {clip_id for _, clip_id in iter_kept_sample_ids(dataset, clip)}
    sheet_names: dict[str, str] = {}

    # `free_path` later checks the names that come from sources. Names that come from ids are checked here, so that no
    # file other than a sheet is overwritten.
    if by_source:
        rows = LedgerTable(dataset).find(kept_ids, ["source_key", "t0_s", "t1_s"])
        sheet_names = {
            clip_id: sheet_name(row["source_key"], row["t0_s"], row["t1_s"]) for clip_id, row in rows.items()
        }
    else:
        for clip_id in kept_ids:
            refuse_foreign(out / f"{clip_id}.png", is_sheet)

    people = _read_sample_people(dataset, kept_ids)
    try:
        for sample in kept_samples(dataset, clip):
            clip_id = sample["meta.json"]["clip_id"]
            path = free_path(out, sheet_names[clip_id], clip_id) if by_source else out / f"{clip_id}.png"
            write_sheet(
                path, draw_sheet(sample | {"meta.json": sample["meta.json"] | people.get(clip_id, {})}), clip_id
            )
            yield path
    except OSError as error:
        raise make_write_error(out, error, "choose another folder with --out") from None


def _read_sample_people(dataset: Path, sample_ids: set[str]) -> dict[str, dict[str, Any]]:
    """Return the ``person`` and ``person_name`` of samples by their id, or nothing if the dataset has no table of people."""
    if not has_people(dataset):
        return {}
    rows = pa.concat_tables(LedgerTable(dataset).iter_samples(["of_clip", "track"]), promote_options="default")
    rows = rows.filter(pc.is_in(rows["clip_id"], pa.array(sample_ids, pa.string())))
    rows = join_people_columns(rows, read_people(dataset, ["track", *COLUMNS]))
    return {row.pop("clip_id"): row for row in rows.select(["clip_id", *COLUMNS]).to_pylist()}


def draw_sheet(sample: Mapping[str, Any]) -> Picture:
    """Return the contact sheet of a sample, as RGB ``[H, W, 3]``.

    Args:
        sample: The sample's decoded fields, by name.
    """
    meta = sample["meta.json"]
    video = decode_video(sample["video.mp4"])

    # The landmarks are stored as fractions of the source frame. Convert them to pixels of the crop.
    points = dequantise(sample["landmarks.u16.npy"])
    points_px = to_crop(points, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
    flow = sample.get("flow.npy")
    shown_frames = range(0, FRAMES, _FRAME_STEP)
    assert len(shown_frames) == THUMBS

    # Lay out the sheet. The rows of thumbnails begin at `top`, and the large images at `y`.
    heading = [*_format_sheet_heading(meta), *_format_sheet_legend(meta, has_flow=flow is not None)]
    top = 2 * GAP + LINE * (len(heading) + 1)
    row_height = THUMB_HEIGHT + LINE + GAP
    y = top + (row_height if flow is None else 2 * row_height + LEGEND_HEIGHT)
    height = y + LINE + max(_LARGE_IMAGE_HEIGHT, STATISTICS_HEIGHT) + GAP
    sheet: Picture = np.full((height, SHEET_WIDTH, 3), BACKGROUND, np.uint8)

    write_text(sheet, GAP, GAP, f"{meta['clip_id']}   {meta['dataset']}: {meta['source_key']}", size=18, bold=True)
    for i, line in enumerate(heading, 1):
        write_text(sheet, GAP, GAP + 4 + i * LINE, line)

    for i, frame in enumerate(shown_frames):
        x = GAP + i * (THUMB_WIDTH + GAP)
        paste(sheet, x, top, draw_on(_make_thumbnail(video[frame]), points_px[frame] * (THUMB_WIDTH / WIDTH)))
        write_text(sheet, x, top + THUMB_HEIGHT, _format_frame_caption(meta, frame), FAINT)
        if flow is not None:
            # `STRIDE` is the number of frames per latent, and `p995` is the 99.5th percentile of the sample's
            # foreground flow.
            latent = frame // STRIDE
            p995 = meta["flow"]["p995"]
            paste(
                sheet,
                x,
                top + row_height,
                _make_thumbnail(overlay_heatmap(video[frame], flow[latent], _get_max_flow_px(meta))),
            )
            masked_fraction = (flow[latent] > 0).mean()
            weight = motion_weight(flow, p995)[latent].mean()
            caption = f"latent {latent}, mask {masked_fraction:.0%}, paper's weight {weight:.3f}"
            write_text(sheet, x, top + row_height + THUMB_HEIGHT, caption, FAINT)
    if flow is not None:
        paste(sheet, 0, y - LEGEND_HEIGHT - GAP, draw_legend(FLOW_TITLE, _get_max_flow_px(meta)))

    reference_x = 2 * GAP + _LARGE_IMAGE_HEIGHT
    paste(sheet, GAP, y, resized(_read_jpeg(sample["face.jpg"]), _LARGE_IMAGE_HEIGHT, _LARGE_IMAGE_HEIGHT))
    write_text(sheet, GAP, y + _LARGE_IMAGE_HEIGHT, f"aligned face, frame {meta['face_frame']}", FAINT)
    paste(
        sheet,
        reference_x,
        y,
        resized(_read_jpeg(sample["reference.jpg"]), _LARGE_IMAGE_HEIGHT, _LARGE_IMAGE_HEIGHT * WIDTH // HEIGHT),
    )
    write_text(sheet, reference_x, y + _LARGE_IMAGE_HEIGHT, f"reference, frame {meta['reference_frame']}", FAINT)
    statistics_x = reference_x + _LARGE_IMAGE_HEIGHT * WIDTH // HEIGHT + 2 * GAP
    draw_statistics(sheet, statistics_x, y, meta["statistics"])
    return sheet


def _format_sheet_heading(meta: Mapping[str, Any]) -> Sequence[str]:
    """Return two lines on a sample: its licence, person and frame rate, and its crop."""
    x, y, w, h = meta["crop_xywh"]
    x0, x1 = meta["valid_x0x1"]
    bars_note = "" if (x0, x1) == (0, WIDTH) else f", content in columns {x0} to {x1}"
    person = ", ".join(filter(None, [meta["person_id"] or meta.get("person_name"), meta.get("person")]))
    return (
        f"licence {meta['licence']}   person {person or 'unknown'}   "
        f"{meta['n_valid']} of {FRAMES} frames are from the video, at {meta['fps']:.4g} fps",
        f"crop {w:g} × {h:g} at ({x:g}, {y:g}) of {meta['source_wh'][0]} × {meta['source_wh'][1]} px, "
        f"{meta['crop_mode']}{bars_note}",
    )


def _format_sheet_legend(meta: Mapping[str, Any], *, has_flow: bool) -> Sequence[str]:
    """Return two lines that name the models behind a sample's flow and face tokens, and explain the rows of thumbnails."""
    tokens = f"face tokens {meta['face_encoder']}"
    if not has_flow:
        return f"no flow (add it with: faceloom add DATASET flow)   {tokens}", "frames with landmarks"
    flow = meta["flow"]
    return (
        f"flow {flow['model']}, scale {flow['scale']:g}, {flow['iterations']} iterations, p99.5 {flow['p995']:.3g} px   "
        + tokens,
        "first row: frames with landmarks; second row: the flow mask, marking pixels that move more than the frame's mean",
    )


def _get_max_flow_px(meta: Mapping[str, Any]) -> float:
    """Return the flow, in pixels per frame, that gets the brightest colour.

    This is the sample's 99.5th percentile, but at least 1. As in the loss weight, the floor avoids amplifying the noise
    of a motionless sample.
    """
    return max(float(meta["flow"]["p995"]), 1.0)


def _format_frame_caption(meta: Mapping[str, Any], frame: int) -> str:
    """Format a frame's number and time, and say if it is a repeat for padding or has interpolated landmarks."""
    note = ", repeated" if frame >= meta["n_valid"] else "" if meta["found"][frame] else ", landmarks interpolated"
    return f"frame {frame}, {meta['pts_s'][frame]:.2f} s{note}"


def _read_jpeg(data: bytes) -> Picture:
    """Decode a JPEG into an RGB image, or raise ``ValueError``."""
    image = cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_COLOR_RGB)
    if image is None:
        raise ValueError("cannot decode a JPEG of the sample")
    return np.asarray(image, np.uint8)


def _make_thumbnail(image: Picture) -> Picture:
    """Resize an image to the size of a thumbnail."""
    return resized(image, THUMB_HEIGHT, THUMB_WIDTH)
