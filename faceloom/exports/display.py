"""What ``faceloom export-clips`` prints."""

import json
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._audio.roles import LISTENING_REASON, OVERLAP_REASON
from faceloom.curation._blame import is_defect
from faceloom.exports._choosing.audio_notes import describe_audio_problems
from faceloom.exports._prompts.words import has_speech_sentence, quotes_chinese
from faceloom.exports._references.origins import (
    Kind,
    ReferenceProximity,
    count_reference_origins,
    describe_reference_origins,
)
from faceloom.exports._states import ClipExportState, is_retryable_failure
from faceloom.exports._storage import get_trainer_path
from faceloom.exports._targets.contents import README
from faceloom.exports._targets.frames import describe_lengths
from faceloom.exports.outcomes import fragment_path
from faceloom.exports.plan import ExportPlan
from faceloom.exports.rows import Row
from faceloom.host._commands import quote_path
from faceloom.host._plural import pluralize
from faceloom.runtime.failures import failure_lines
from faceloom.shards._decisions.left_out import COPY_REASON_PREFIX, DROPPED_REASON
from faceloom.shards._format.clip_shards import find_clip_shards
from faceloom.storage.location import is_remote

_REASONS = 10
_MOST_MESSAGES = 100_000
_EMPTY = "note: no clip is left to train on; restore some of those that were dropped, with faceloom review"


def outcome_lines(plan: ExportPlan, outcomes: Iterable[pa.Table]) -> Iterator[str]:
    """How many clips and stills were exported, why others were not, and the trainer's arguments."""
    counts: Counter[str] = Counter()
    reasons: Counter[str] = Counter()
    sizes: Counter[tuple[int, int]] = Counter()
    lengths: Counter[int] = Counter()
    places: Counter[tuple[Kind, ReferenceProximity]] = Counter()
    silence: Counter[str] = Counter()
    failed: list[dict[str, str]] = []
    with_words = in_chinese = 0
    most = _MOST_MESSAGES
    for stored in outcomes:
        table = stored.filter(pc.not_equal(stored["stage"].fill_null(""), ClipExportState.TWIN))
        counts.update(table["outcome"].to_pylist())
        reasons.update(table.filter(pc.equal(table["outcome"], "left out"))["message"].to_pylist())
        if len(reasons) > most:
            _merge_copies(reasons)
            most = 2 * len(reasons) + _MOST_MESSAGES
        rows = table.filter(pc.equal(table["outcome"], "exported"))
        places += count_reference_origins(rows)
        if plan.target.speech is not None:
            with_words += sum(map(has_speech_sentence, rows["caption"].to_pylist()))
            in_chinese += sum(map(quotes_chinese, rows["caption"].to_pylist()))
        if plan.shapes is not None:
            sizes.update(zip(rows["width"].to_pylist(), rows["height"].to_pylist(), strict=True))
        if plan.record.silent_share is not None:
            silence.update(rows["silence"].drop_null().to_pylist())
        if plan.record.shorter:
            lengths.update(rows["frames"].to_pylist())
        failed += table.filter(pc.equal(table["outcome"], "failed")).to_pylist()
    fps = plan.target.fps
    frames = tuple(sorted(lengths)) or plan.record.lengths
    told = (
        f"{pluralize(counts['exported'], 'clip')} of {describe_lengths(frames)} frames at {fps} per second, "
        f"{counts['left out']} left out, {counts['failed']} failed"
    )
    if stills := len(plan.target._list_stills(plan.out)):
        told = f"{pluralize(stills, 'still')} and {told if counts else 'no clips'}"
    yield f"{plan.out}: {told}"
    yield from (f"  {note}" for note in (plan._followed.format_summary(), *plan.notes) if note)
    if lengths:
        yield "  frames: " + ", ".join(f"{lengths[each]} of {each}" for each in sorted(lengths, reverse=True))
    if sizes:
        yield "  sizes: " + ", ".join(f"{clips} of {width}×{height}" for (width, height), clips in sizes.most_common())
    if (most_silent := plan.record.silent_share) is not None and counts["exported"]:
        yield (
            f"  silence: {silence['silent']} silent and {silence['listening']} listening, a share of "
            f"{silence.total() / counts['exported']:.2f} (--silent-share {most_silent:g})"
        )
    yield from (f"  {line}" for line in describe_reference_origins(places, counts["exported"]))
    yield from (f"  left out: {line}" for line in _format_reason_lines(reasons))
    if "has black bars" in reasons:
        yield "  with --size 480p, square and upright footage is exported in its own shape"
    if reasons.keys() & {LISTENING_REASON, OVERLAP_REASON}:
        yield "  with --other-voices, clips of listeners and of people who speak at once are exported too"
    yield from failure_lines(failed, "source_key")
    if failed and all(is_retryable_failure(row["stage"], row["error"], counts["exported"] > 0) for row in failed):
        fixed = "the cause is fixed" if any(is_defect(row["error"]) for row in failed) else "the files are back"
        yield f"once {fixed}, run the same command again"
    elif failed:
        folder = fragment_path(plan.out, 0).parent
        yield f"to try these clips again, delete their fragments in {folder} and run the same command again"
    yield from plan._followed.iter_notes(plan.target)
    has_data = counts["exported"] or stills
    if reasons[DROPPED_REASON] and not has_data:
        yield _EMPTY
    if has_data:
        arguments = plan.target.printed(plan.out, frames, sorted(sizes))
        if "pose" in plan.target.parts and not plan.target.skeleton:
            yield "note: an earlier version began this export, so it has no skeletons; export to another folder to get them"
        if plan.target._packed:
            yield from _describe_shards(plan.out)
        elif is_remote(plan.out):
            yield _how_to_fetch(plan.out)
        if arguments:
            yield f"for the trainer: {arguments}"
            yield f"  its commands, also for another machine: {plan.out / README}"
        yield from (f"note: {note}" for note in plan.target.notes(plan.out, sizes))
    if counts["exported"]:
        yield from describe_audio_problems(plan, counts["exported"], with_words, in_chinese)


def _describe_shards(out: Path) -> Iterator[str]:
    if listed := find_clip_shards(out):
        megabytes = sum(each.bytes for each in listed.shards) / 1e6
        mixed = sum(len(each.shapes) > 1 for each in listed.shards)
        told = (
            f"{pluralize(len(listed.shards), 'shard')}, {megabytes:,.0f} MB"
            + f"; {mixed} with several shapes" * bool(mixed)
        )
        yield f"for the trainer: {out}/shards/*.tar ({told})"
        yield f"  how to read them: {out / README}"


def _how_to_fetch(out: Path) -> str:
    place = get_trainer_path(out)
    example = f", such as with: aws s3 sync {quote_path(out)} {place}" * str(out).startswith("s3://")
    return f"trainers read local files: mount or download it as ./{place} where you start the trainer{example}"


def empty_note(outcomes: Iterable[pa.Table]) -> list[str]:
    """For an export without clips: a line if a reviewer has dropped some."""
    return [_EMPTY] * any(DROPPED_REASON in table["message"].to_pylist() for table in outcomes)


def _merge_copies(reasons: Counter[str]) -> None:
    """Each names a source, so there may be millions. Two are enough for :func:`_format_reason_lines`."""
    copies = [reason for reason, _ in reasons.most_common() if reason.startswith(COPY_REASON_PREFIX)]
    for reason in copies[2:]:
        reasons[copies[0]] += reasons.pop(reason)


def _format_reason_lines(reasons: Counter[str]) -> Iterator[str]:
    """The most frequent reasons, and a line for the rest. Those that differ only in numbers or names count as one."""
    kinds: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for reason, clips in reasons.items():
        kinds[COPY_REASON_PREFIX if reason.startswith(COPY_REASON_PREFIX) else re.sub(r"\d+(?:\.\d+)?", "0", reason)][
            reason
        ] = clips
    ordered = sorted(kinds.values(), key=lambda kind: -kind.total())
    for kind in ordered[:_REASONS]:
        yield f"{kind.total()} × {kind.most_common(1)[0][0]}{', or the like' if len(kind) > 1 else ''}"
    if rest := ordered[_REASONS:]:
        yield f"{sum(kind.total() for kind in rest)} for {pluralize(len(rest), 'other reason')}"


def tell_faults(rows: Iterable[Row], tell: Callable[[str], object], *, as_json: bool) -> tuple[int, int]:
    """Tell a line for each row with faults, as they are found. Returns how many rows have some, and how many have none."""
    faulty = in_order = 0
    for row in rows:
        if not row.faults:
            in_order += 1
            continue
        faulty += 1
        if as_json:
            told = json.dumps({"row": row.name, "faults": [vars(fault) for fault in row.faults]})
            tell(("," if faulty > 1 else '{"faulty": [') + told)
        else:
            tell(f"{row.name}: {' | '.join(map(str, row.faults))}")
    if as_json:
        tell(("" if faulty else '{"faulty": [') + f'], "in_order": {in_order}}}')
    return faulty, in_order
