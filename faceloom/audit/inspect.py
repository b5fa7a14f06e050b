"""Draws contact sheets: one picture per kept clip that shows what its sample contains, read back from the shard.

A sheet has frames with their landmarks, the same frames under the flow mask, the aligned face, the reference frame,
provenance and every statistic. It is the only place where a bad sample can be seen before training.
"""

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit._heat import FLOW_TITLE, LEGEND_HEIGHT, draw_legend, overlay_heatmap
from faceloom.audit._stretch_evidence import Row
from faceloom.audit.explain import _resolve_name
from faceloom.audit.rejected_sheet import _write_sheets
from faceloom.audit.sheets import (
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
from faceloom.audit.views import views
from faceloom.curation.flow._flow import STRIDE
from faceloom.curation.samples import kept_clips, kept_samples
from faceloom.errors import UserError
from faceloom.landmarks.drawing import draw_on
from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.ledger_columns import to_display_rules
from faceloom.shards._reading.motion_weight import motion_weight
from faceloom.shards._side_tables.people import COLUMNS, join_people_columns, read_people
from faceloom.shards._side_tables.people_of_samples import has_people
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.shards.video import decode_video
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwriting import refuse_foreign

_STEP = 2 * STRIDE
"""Distance between the frames shown: a multiple of the frames per latent, so that each is the last frame of a latent."""
_BIG = 384


def inspect(
    dataset: AnyPath,
    out: AnyPath,
    clip: str | None = None,
    rules: Sequence[str] | None = None,
    most: int | None = None,
    by_source: bool = True,
) -> Iterator[Path]:
    """Draw every kept clip, or those that ``clip`` names, or those that one of ``rules`` rejected (none: any rule).

    With ``clip`` or ``rules``, rejected stretches are drawn too.

    Yields the path of each sheet when it is written. In the folder ``out``, it is named for the clip's source and span or,
    unless ``by_source``, for its id. Of rejected clips, only the first ``most`` are drawn. Raises errors like
    :func:`write_contact_sheets`, and if nothing was rejected.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    if clip is None and rules is None:
        yield from _write_kept(dataset, out, None, by_source)
        return
    ledger = views(dataset)["ledger"]
    wanted = pc.scalar(True)
    if clip is not None:
        clip = _resolve_name(dataset, clip)
        wanted = (pc.field("clip_id") == clip) | (pc.field("source_key") == clip)
    rejected, stretches = _find_rejected(ledger.to_batches(filter=wanted), ledger.schema, rules, most)
    if rules is None and (not len(rejected) or ledger.count_rows(filter=wanted & (pc.field("outcome") == "kept"))):
        yield from _write_kept(dataset, out, clip, by_source)  # or say why there is nothing to draw
    elif not len(rejected):
        named = "" if clip is None else f" with the id or source key {clip}"
        raise UserError(
            f"{dataset} has no clip{named} that was rejected{' by ' + ' or '.join(rules or ()) if rules else ''}"
        )
    yield from _write_sheets(dataset, out, rejected, stretches, by_source)


def _find_rejected(
    batches: Iterable[pa.RecordBatch], schema: pa.Schema, rules: Sequence[str] | None, most: int | None
) -> tuple[pa.Table, list[list[Row | None]]]:
    """The rows with something to draw, and the stretches of each; None is for a rejected row, with all its rule's time."""

    def is_wanted(each: Row) -> bool:
        return each["outcome"] == "rejected" and (not rules or each["rule"] in rules)

    rows = []
    wanted = []
    left = sys.maxsize if most is None else most
    for batch in batches:
        flat = pc.list_flatten(batch["stretches"])
        of_stretches = to_display_rules(flat.field("rule"), flat.field("face"))
        if rules and {*of_stretches.unique().to_pylist(), *batch["rule"].unique().to_pylist()}.isdisjoint(rules):
            continue
        told = iter(of_stretches.to_pylist())
        for at, row in enumerate(batch.select(["outcome", "rule", "stretches"]).to_pylist()):
            own: list[Row | None] = [None] * is_wanted(row)
            stretches = [each | {"rule": next(told), "number": n} for n, each in enumerate(row["stretches"] or ())]
            own += [each for each in stretches if is_wanted(each) and each["rule"] != row["rule"]]
            if own := own[:left]:
                rows.append(batch.take([at]))
                wanted.append(own)
                left -= len(own)
        if not left:
            break
    return pa.Table.from_batches(rows, schema), wanted


def write_contact_sheets(dataset: AnyPath, out: AnyPath, clip: str | None = None) -> list[Path]:
    """Write ``out/<clip_id>.png`` for every kept clip, or for those that ``clip`` names by clip id or source key.

    Raises :class:`UserError` if there is no such clip, if it was not kept, if a shard is damaged, or if another file has the
    name of a sheet.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    return [*_write_kept(dataset, out, clip, by_source=False)]


def _write_kept(dataset: Path, out: Path, clip: str | None, by_source: bool) -> Iterator[Path]:
    kept = {clip_id for _, clip_id in kept_clips(dataset, clip)}
    names: dict[str, str] = {}
    if by_source:
        rows = ClipTable(dataset).find(kept, ["source_key", "t0_s", "t1_s"])
        names = {clip_id: sheet_name(row["source_key"], row["t0_s"], row["t1_s"]) for clip_id, row in rows.items()}
    else:
        for clip_id in kept:
            refuse_foreign(out / f"{clip_id}.png", is_sheet)
    people = _people(dataset, kept)
    try:
        for sample in kept_samples(dataset, clip):
            clip_id = sample["meta.json"]["clip_id"]
            path = free_path(out, names[clip_id], clip_id) if by_source else out / f"{clip_id}.png"
            write_sheet(
                path, draw_sheet(sample | {"meta.json": sample["meta.json"] | people.get(clip_id, {})}), clip_id
            )
            yield path
    except OSError as error:
        raise UserError(f"{error.filename or out}: {error.strerror}; choose another folder with --out") from None


def _people(dataset: Path, samples: set[str]) -> dict[str, dict[str, Any]]:
    """``person`` and ``person_name`` by clip id, if the dataset knows its people."""
    if not has_people(dataset):
        return {}
    rows = pa.concat_tables(ClipTable(dataset).iter_samples(["of_clip", "track"]), promote_options="default")
    rows = rows.filter(pc.is_in(rows["clip_id"], pa.array(samples, pa.string())))
    rows = join_people_columns(rows, read_people(dataset, ["track", *COLUMNS]))
    return {row.pop("clip_id"): row for row in rows.select(["clip_id", *COLUMNS]).to_pylist()}


def draw_sheet(sample: Mapping[str, Any]) -> Picture:
    """The sheet of a sample, RGB ``[H, W, 3]``, given its fields as decoded by the schema."""
    meta = sample["meta.json"]
    video = decode_video(sample["video.mp4"])
    points = dequantise(sample["landmarks.u16.npy"])
    points_px = to_crop(points, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT))
    flow = sample.get("flow.npy")
    shown = range(0, FRAMES, _STEP)
    assert len(shown) == THUMBS

    heading = [*_format_sheet_heading(meta), *_legend(meta, has_flow=flow is not None)]
    top = 2 * GAP + LINE * (len(heading) + 1)
    row = THUMB_HEIGHT + LINE + GAP
    y = top + (row if flow is None else 2 * row + LEGEND_HEIGHT)
    height = y + LINE + max(_BIG, STATISTICS_HEIGHT) + GAP
    sheet: Picture = np.full((height, SHEET_WIDTH, 3), BACKGROUND, np.uint8)

    write_text(sheet, GAP, GAP, f"{meta['clip_id']}   {meta['dataset']}: {meta['source_key']}", size=18, bold=True)
    for i, line in enumerate(heading, 1):
        write_text(sheet, GAP, GAP + 4 + i * LINE, line)
    for i, frame in enumerate(shown):
        x = GAP + i * (THUMB_WIDTH + GAP)
        paste(sheet, x, top, draw_on(_thumb(video[frame]), points_px[frame] * (THUMB_WIDTH / WIDTH)))
        write_text(sheet, x, top + THUMB_HEIGHT, _format_frame_caption(meta, frame), FAINT)
        if flow is not None:
            latent = frame // STRIDE
            p995 = meta["flow"]["p995"]
            paste(sheet, x, top + row, _thumb(overlay_heatmap(video[frame], flow[latent], _fastest(meta))))
            masked = (flow[latent] > 0).mean()
            weight = motion_weight(flow, p995)[latent].mean()
            caption = f"latent {latent}, mask {masked:.0%}, paper's weight {weight:.3f}"
            write_text(sheet, x, top + row + THUMB_HEIGHT, caption, FAINT)
    if flow is not None:
        paste(sheet, 0, y - LEGEND_HEIGHT - GAP, draw_legend(FLOW_TITLE, _fastest(meta)))

    reference_x = 2 * GAP + _BIG
    paste(sheet, GAP, y, resized(_read_jpeg(sample["face.jpg"]), _BIG, _BIG))
    write_text(sheet, GAP, y + _BIG, f"aligned face, frame {meta['face_frame']}", FAINT)
    paste(sheet, reference_x, y, resized(_read_jpeg(sample["reference.jpg"]), _BIG, _BIG * WIDTH // HEIGHT))
    write_text(sheet, reference_x, y + _BIG, f"reference, frame {meta['reference_frame']}", FAINT)
    statistics_x = reference_x + _BIG * WIDTH // HEIGHT + 2 * GAP
    draw_statistics(sheet, statistics_x, y, meta["statistics"])
    return sheet


def _format_sheet_heading(meta: Mapping[str, Any]) -> Sequence[str]:
    x, y, w, h = meta["crop_xywh"]
    x0, x1 = meta["valid_x0x1"]
    bars = "" if (x0, x1) == (0, WIDTH) else f", content in columns {x0} to {x1}"
    person = ", ".join(filter(None, [meta["person_id"] or meta.get("person_name"), meta.get("person")]))
    return (
        f"licence {meta['licence']}   person {person or 'unknown'}   "
        f"{meta['n_valid']} of {FRAMES} frames are from the clip, at {meta['fps']:.4g} fps",
        f"crop {w:g} × {h:g} at ({x:g}, {y:g}) of {meta['source_wh'][0]} × {meta['source_wh'][1]} px, "
        f"{meta['crop_mode']}{bars}",
    )


def _legend(meta: Mapping[str, Any], *, has_flow: bool) -> Sequence[str]:
    tokens = f"face tokens {meta['face_encoder']}"
    if not has_flow:
        return f"no flow (add it with: faceloom add DATASET flow)   {tokens}", "frames with landmarks"
    flow = meta["flow"]
    return (
        f"flow {flow['model']}, scale {flow['scale']:g}, {flow['iterations']} iterations, p99.5 {flow['p995']:.3g} px   "
        + tokens,
        "first row: frames with landmarks; second row: the flow mask, which is what moves more than the frame's mean",
    )


def _fastest(meta: Mapping[str, Any]) -> float:
    """The flow that gets the brightest colour, in px. As for the loss weight, the noise of a still clip is not amplified."""
    return max(float(meta["flow"]["p995"]), 1.0)


def _format_frame_caption(meta: Mapping[str, Any], frame: int) -> str:
    note = ", repeated" if frame >= meta["n_valid"] else "" if meta["found"][frame] else ", landmarks interpolated"
    return f"frame {frame}, {meta['pts_s'][frame]:.2f} s{note}"


def _read_jpeg(data: bytes) -> Picture:
    image = cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_COLOR_RGB)
    if image is None:
        raise ValueError("cannot decode a JPEG of the sample")
    return np.asarray(image, np.uint8)


def _thumb(image: Picture) -> Picture:
    return resized(image, THUMB_HEIGHT, THUMB_WIDTH)
