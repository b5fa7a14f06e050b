"""Format what ``faceloom export-clips`` prints: the summary of an export, and the faults that ``--check`` finds.

The summary is computed from the fragments in ``outcomes/``. A row's ``stage`` is the step that failed, or the kind of
reason why its clip is left out. The plan's ``changes`` say what this run has changed in an existing export.
"""

import json
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.audio.roles import LISTENING_REASON, OVERLAP_REASON
from faceloom.curation.blame import is_defect
from faceloom.exports.outcomes import filter_side, fragment_path
from faceloom.exports.plan import ExportPlan
from faceloom.exports.prompts.words import has_speech_sentence, quotes_chinese
from faceloom.exports.reason_texts import describe_stored_reason
from faceloom.exports.reference_origins import (
    Kind,
    ReferenceProximity,
    count_reference_origins,
    describe_reference_origins,
)
from faceloom.exports.selection.audio_notes import describe_audio_problems
from faceloom.exports.states import MACHINE_ERRORS, ClipExportState, ExportSide, is_retryable_failure
from faceloom.exports.storage import get_trainer_path
from faceloom.exports.targets.contents import README
from faceloom.exports.targets.frames import describe_lengths
from faceloom.exports.targets.rows import Row
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.failures import failure_lines
from faceloom.shards.decisions.left_out import COPY_REASON_PREFIX, DROPPED_REASON
from faceloom.shards.decisions.stills import read_stills
from faceloom.shards.format.clip_shards import VALIDATION_FOLDER, find_clip_shards
from faceloom.shards.format.own_layers import list_dataset_arrays
from faceloom.storage.urls import is_remote

_MAX_REASON_LINES = 10
"""How many reasons for leaving clips out get a line of their own."""
_MAX_DISTINCT_MESSAGES = 100_000
"""How many distinct messages may accumulate before those about near-duplicates are merged, to bound the memory."""
_ALL_DROPPED_NOTE = "note: no clips are left to train on; use faceloom review to restore some of the dropped samples"


def outcome_lines(plan: ExportPlan, outcomes: Iterable[pa.Table]) -> Iterator[str]:
    """Yield the lines that summarise an export.

    They say how many clips and stills were exported, why others were not, and which arguments the trainer needs.

    Args:
        outcomes: The export's tables of outcomes, one per block of the dataset.
    """
    outcome_counts: Counter[str] = Counter()
    reason_counts: Counter[str] = Counter()
    size_counts: Counter[tuple[int, int]] = Counter()
    held_out_size_counts: Counter[tuple[int, int]] = Counter()
    length_counts: Counter[int] = Counter()
    origin_counts: Counter[tuple[Kind, ReferenceProximity]] = Counter()
    silence_counts: Counter[str] = Counter()
    failed_rows: list[dict[str, str]] = []
    num_with_speech = num_chinese = num_held_out = 0
    merge_threshold = _MAX_DISTINCT_MESSAGES

    # Count the rows. A twin is skipped, because the same clip also has a row under its earlier id.
    for fragment in outcomes:
        table = fragment.filter(pc.not_equal(fragment["stage"].fill_null(""), ClipExportState.TWIN))
        outcome_counts.update(table["outcome"].to_pylist())
        reason_counts.update(table.filter(pc.equal(table["outcome"], "left out"))["message"].to_pylist())
        if len(reason_counts) > merge_threshold:
            _merge_copies(reason_counts)
            merge_threshold = 2 * len(reason_counts) + _MAX_DISTINCT_MESSAGES
        exported_rows = table.filter(pc.equal(table["outcome"], "exported"))
        origin_counts += count_reference_origins(exported_rows)
        num_held_out += len(held_out_rows := filter_side(exported_rows, ExportSide.VALIDATION))

        # The tables have further columns only for the options that need them: `width` and `height` if the export has
        # sizes of its own (`shapes`), `silence` with --silent-share, and `frames` if the clips may have several lengths
        # (`shorter`). `target.speech` is set if the prompts quote what is said.
        if plan.target.speech is not None:
            num_with_speech += sum(map(has_speech_sentence, exported_rows["caption"].to_pylist()))
            num_chinese += sum(map(quotes_chinese, exported_rows["caption"].to_pylist()))
        if plan.shapes is not None:
            for counts, rows in ((size_counts, exported_rows), (held_out_size_counts, held_out_rows)):
                counts.update(zip(rows["width"].to_pylist(), rows["height"].to_pylist(), strict=True))
        if plan.record.silent_share is not None:
            silence_counts.update(exported_rows["silence"].drop_null().to_pylist())
        if plan.record.shorter:
            length_counts.update(exported_rows["frames"].to_pylist())
        failed_rows += table.filter(pc.equal(table["outcome"], "failed")).to_pylist()

    # Report what the export holds.
    fps = plan.target.fps
    are_takes = plan.target.are_takes(plan.record.lengths)
    clip_lengths = tuple(sorted(length_counts)) or plan.record.lengths
    summary = (
        f"{pluralize(outcome_counts['exported'], 'clip')} of {describe_lengths(clip_lengths)} frames at {fps} fps, "
        f"{outcome_counts['left out']} excluded, {outcome_counts['failed']} failed"
    )
    if num_stills := len(plan.target.list_stills(plan.out)):
        summary = f"{pluralize(num_stills, 'still')} and {summary if outcome_counts else 'no clips'}"
    yield f"{plan.out}: {summary}"
    yield from (f"  {note}" for note in (plan.changes.format_summary(), *plan.notes) if note)
    if plan.target.holds_out:
        yield from _describe_split(plan, outcome_counts["exported"] - num_held_out, num_held_out)
    if array_names := ", ".join(array.name for array in list_dataset_arrays(plan.dataset)):
        yield (
            f"  note: the export does not include {array_names}, because its clips do not have the same frames as "
            "the dataset's samples; read these arrays from the dataset with faceloom.open"
        )
    if length_counts and are_takes:
        total_s = sum(length * count for length, count in length_counts.items()) / fps
        yield f"  takes: {total_s:,.1f} s in total, {total_s / length_counts.total():.1f} s on average"
    elif length_counts:
        yield "  frames: " + ", ".join(
            f"{length_counts[length]} of {length}" for length in sorted(length_counts, reverse=True)
        )
    if size_counts:
        yield "  sizes: " + ", ".join(
            f"{num_clips} of {width}×{height}" for (width, height), num_clips in size_counts.most_common()
        )
    if (max_silent_fraction := plan.record.silent_share) is not None and outcome_counts["exported"]:
        yield (
            f"  silence: {silence_counts['silent']} silent and {silence_counts['listening']} listening, a "
            f"fraction of {silence_counts.total() / outcome_counts['exported']:.2f} (--silent-share "
            f"{max_silent_fraction:g})"
        )
    yield from (f"  {line}" for line in describe_reference_origins(origin_counts, outcome_counts["exported"]))

    # Report the clips that were left out or have failed, with advice.
    yield from (f"  excluded: {line}" for line in _format_reason_lines(reason_counts))
    if "has black bars" in reason_counts:
        yield "  pass --size 480p to export square and portrait footage in its own aspect ratio"
    if reason_counts.keys() & {LISTENING_REASON, OVERLAP_REASON}:
        yield (
            "  pass --other-voices to also export clips in which someone else is speaking, or several people speak "
            "at once"
        )
    yield from failure_lines(failed_rows, "source_key")
    if failed_rows and all(
        is_retryable_failure(row["stage"], row["error"], outcome_counts["exported"] > 0) for row in failed_rows
    ):
        retry_condition = (
            "the cause is fixed"
            if any(is_defect(row["error"]) or row["error"] in MACHINE_ERRORS for row in failed_rows)
            else "the files are available again"
        )
        yield f"once {retry_condition}, run the same command again"
    elif failed_rows:
        folder = fragment_path(plan.out, 0).parent
        yield f"to retry these clips, delete the tables that list them in {folder}, and run the same command again"
    yield from plan.changes.iter_notes(plan.target)

    # Say how to train on the export.
    has_data = outcome_counts["exported"] or num_stills
    if reason_counts[DROPPED_REASON] and not has_data:
        yield _ALL_DROPPED_NOTE
    if has_data:
        arguments = plan.target.format_printed_arguments(
            plan.out, plan.record.lengths if are_takes else clip_lengths, sorted(size_counts)
        )
        if plan.target.packed:
            yield from _describe_shards(plan.out)
        elif is_remote(plan.out):
            yield _describe_download(plan.out)
        if arguments:
            yield f"for the trainer: {arguments}"
            yield f"  training commands, also for another machine: {plan.out / README}"
        yield from (f"note: {note}" for note in plan.target.notes(plan.out, size_counts - held_out_size_counts))
    if outcome_counts["exported"] and plan.target.lacks_context(plan.record.lengths):
        yield (
            f"note: the trainer needs {plan.target.min_take} frames to learn how a video continues; for such clips, "
            f"run: faceloom build FOOTAGE --for {plan.record.trainer} --out NEW"
        )
    if outcome_counts["exported"]:
        yield from describe_audio_problems(plan, outcome_counts["exported"], num_with_speech, num_chinese)


def _describe_split(plan: ExportPlan, num_training: int, num_held_out: int) -> Iterator[str]:
    """Yield the lines that say how ``--hold-out-people`` has divided the exported clips, and where the held-out ones are."""
    place = plan.out / (plan.target.validation_listing or VALIDATION_FOLDER)
    yield f"  split: {pluralize(num_training, 'clip')} for training, {num_held_out} for validation in {place}"
    if not num_held_out and plan.split and plan.split.held_out_ids:
        yield (
            "  note: no held-out sample could be exported, for the reasons below; for another split, make a new export "
            "with another --hold-out-people fraction"
        )
    if plan.target.takes_stills and len(read_stills(plan.dataset)):
        yield "  note: the export does not include the dataset's stills, because they could show a held-out person"


def _describe_shards(out: Path) -> Iterator[str]:
    """Yield the lines that point to the tar shards of an export and to its README, if it has a list of shards."""
    if shard_list := find_clip_shards(out):
        megabytes = sum(shard.bytes for shard in shard_list.shards) / 1e6
        num_mixed = sum(len(shard.shapes) > 1 for shard in shard_list.shards)
        summary = (
            f"{pluralize(len(shard_list.shards), 'shard')}, {megabytes:,.0f} MB"
            + f"; {num_mixed} with mixed sizes or lengths" * bool(num_mixed)
        )
        yield f"for the trainer: {out}/shards/*.tar ({summary})"
        yield f"  how to read them: {out / README}"


def _describe_download(out: Path) -> str:
    """Return a line that says where a remote export must be mounted or downloaded for the trainer."""
    local_path = get_trainer_path(out)
    example = f"; for example: aws s3 sync {quote_path(out)} {local_path}" * str(out).startswith("s3://")
    return (
        f"trainers read only local files, so mount or download the export as ./{local_path} in the folder where you "
        f"start the trainer{example}"
    )


def empty_note(outcomes: Iterable[pa.Table]) -> list[str]:
    """Return the note for an export without clips: one line if a reviewer has dropped some, and otherwise none."""
    return [_ALL_DROPPED_NOTE] * any(DROPPED_REASON in table["message"].to_pylist() for table in outcomes)


def _merge_copies(reason_counts: Counter[str]) -> None:
    """Merge the counts of the "is a copy of" reasons in place, so that at most two such reasons remain.

    Each names a source, so there may be millions. Two are enough for :func:`_format_reason_lines` to see that they vary.
    """
    copy_reasons = [reason for reason, _ in reason_counts.most_common() if reason.startswith(COPY_REASON_PREFIX)]
    for reason in copy_reasons[2:]:
        reason_counts[copy_reasons[0]] += reason_counts.pop(reason)


def _format_reason_lines(reasons: Counter[str]) -> Iterator[str]:
    """Yield a line for each of the most frequent reasons for leaving clips out, and one line for the rest.

    Reasons that differ only in numbers, or in the name of a copied source, count as one.
    """
    groups: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for reason, num_clips in reasons.items():
        groups[COPY_REASON_PREFIX if reason.startswith(COPY_REASON_PREFIX) else re.sub(r"\d+(?:\.\d+)?", "0", reason)][
            reason
        ] = num_clips
    sorted_groups = sorted(groups.values(), key=lambda group: -group.total())
    for group in sorted_groups[:_MAX_REASON_LINES]:
        yield (
            f"{group.total()} × "
            f"{describe_stored_reason(group.most_common(1)[0][0])}{' (or similar)' if len(group) > 1 else ''}"
        )
    if other_groups := sorted_groups[_MAX_REASON_LINES:]:
        yield f"{sum(group.total() for group in other_groups)} for {pluralize(len(other_groups), 'other reason')}"


def report_faults(rows: Iterable[Row], report: Callable[[str], object], *, as_json: bool) -> tuple[int, int]:
    """Report each row that has faults, as soon as it is found.

    Args:
        report: Receives each line of output.
        as_json: Whether the lines together form one JSON object instead of plain text. Its key ``faulty`` lists the
            rows with faults, and ``in_order`` is the number of rows without.

    Returns:
        The number of rows with faults, and the number without.
    """
    num_faulty = num_valid = 0
    for row in rows:
        if not row.faults:
            num_valid += 1
            continue
        num_faulty += 1
        if as_json:
            row_json = json.dumps({"row": row.name, "faults": [vars(fault) for fault in row.faults]})
            report(("," if num_faulty > 1 else '{"faulty": [') + row_json)
        else:
            report(f"{row.name}: {' | '.join(map(str, row.faults))}")
    if as_json:
        report(("" if num_faulty else '{"faulty": [') + f'], "in_order": {num_valid}}}')
    return num_faulty, num_valid
