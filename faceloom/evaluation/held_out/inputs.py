"""Write the samples of a held-out dataset as input files for ``faceloom animate --batch``.

Each sample gives a portrait, which is its first frame, and a driving video. A *pair* of the two is named after the
portrait's sample, as ``ID`` or, if another sample drives it, as ``ID.driven-by.OTHER_ID``. A video that drives its own
first frame is also the ground truth. Ids are hashes, so the lowest ones are a random choice that is the same in every
run. A sample has :data:`FRAMES` frames, of which the first ``n_valid`` are real and the others repeat the last real
one.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import cache
from itertools import chain
from pathlib import Path
from typing import Any

import cv2

from faceloom.errors import UserError
from faceloom.evaluation.pairs import VIDEOS, Pair, list_files_by_stem
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.lineage.originals import register_evaluation
from faceloom.people.sources import list_people_by_source
from faceloom.shards.cache import shared_cache
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.index import DamageError, explain_damage
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.reading.skipped import LEFT_OUT_KEY, SkippedSamples
from faceloom.shards.schema import CLIP_ID, FRAMES
from faceloom.shards.side_tables.derivatives import DRIVEN_BY_SEPARATOR
from faceloom.shards.video import decode_audio, decode_video, iter_frames, open_video_stream
from faceloom.splits.sample_people import find_first_samples
from faceloom.storage.overwrite_guard import refuse_foreign
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import make_folder, write_atomic
from faceloom.video.config import SampleVideoConfig
from faceloom.video.mp4 import AUDIO_RATE
from faceloom.video.sample_video import encode_sample

TABLE = "pairs.csv"
"""The file name of the table of pairs, which is the input of ``faceloom animate --batch``."""
_NUM_SPARE_SAMPLES = 1024
"""The number of further samples that may serve as driving videos, in case the chosen ones all show one person."""
_LOSSLESS = SampleVideoConfig(crf=0, preset="ultrafast")


def write_inputs(
    dataset: Path,
    folder: Path,
    max_pairs: int,
    skipped: SkippedSamples | None = None,
    motion: str = "self",
    say: Callable[[str], None] = lambda _note: None,
) -> list[str]:
    """Write ``ID.png`` and ``ID.mp4`` for the samples with the lowest ids to ``folder``, with a table of the pairs.

    The files of samples that an earlier call chose, but this one does not, are deleted.

    Args:
        max_pairs: The maximum number of portraits.
        skipped: If a training run has split the dataset into training and validation samples, those that its validation
            skips, which leaves the held-out ones.
        motion: ``self`` to drive each portrait with its own video, or ``other`` to use another person's.
        say: Receives notes for the user.

    Returns:
        The names of the pairs.

    Raises:
        UserError: If the dataset is empty or damaged, if a file of the user is in the way, or if ``motion`` is
            ``other`` and no sample shows somebody else.
    """
    try:
        cache = shared_cache() if is_remote(dataset) else None

        # Read the samples that training would read (``leave_out``). The reader accepts a fixed list of samples to skip
        # only inside ``resuming``, the state of a resumed run. With ``skipped`` there, it has exactly the samples with
        # which that run's validation began.
        reader_state = None if skipped is None else {LEFT_OUT_KEY: skipped}
        samples = ShardedDataset(
            dataset, ["video.mp4", "meta.json"], cache=cache, leave_out=True, resuming=reader_state
        )
        index_by_id = {samples.key(index): index for index in range(len(samples))}

        # Such a reader ignores the decisions that reviewers have made since the run began, so remove the samples that
        # are dropped or replaced by now. ``read_left_out("not_dropped")`` lists these.
        dropped_ids = set(SampleTable(dataset).read_left_out("not_dropped")["clip_id"].to_pylist() if skipped else ())
        candidate_indices = {
            sample_id: index_by_id[sample_id]
            for sample_id in heapq.nsmallest(max_pairs + _NUM_SPARE_SAMPLES, index_by_id.keys() - dropped_ids)
        }
        if not candidate_indices:
            raise UserError(f"{dataset} contains no samples to evaluate on; choose another --held-out")
        if not all(map(CLIP_ID.fullmatch, candidate_indices)):  # The ids must be valid, because they become file names.
            raise DamageError(f"{dataset} has a sample without a valid id")

        pair_names = [*candidate_indices][:max_pairs]
        if motion == "other":
            pair_names = [
                *map(
                    DRIVEN_BY_SEPARATOR.join,
                    choose_driving_samples(find_dataset(dataset), samples, candidate_indices, max_pairs, say).items(),
                )
            ]

        _claim_files(folder, pair_names)

        # Record in the dataset that this folder holds copies of its samples, so that a later removal of footage can
        # find them.
        register_evaluation(find_dataset(dataset), folder)
        for sample_id in sorted(_list_sample_ids(pair_names)):
            video_bytes = _drop_padding(
                *(samples.read_file(candidate_indices[sample_id], field) for field in ("video.mp4", "meta.json"))
            )
            portrait_path, driving_path = _get_input_paths(folder, sample_id)
            # Leave unchanged files alone, because `animate` redoes a pair whose files are newer than its result.
            if not (portrait_path.is_file() and driving_path.is_file() and driving_path.read_bytes() == video_bytes):
                write_atomic(portrait_path, cv2.imencode(".png", decode_video(video_bytes)[0, ..., ::-1])[1].tobytes())
                write_atomic(driving_path, video_bytes)
    except DamageError as error:
        raise explain_damage(error, dataset) from None
    return pair_names


def _drop_padding(video_bytes: bytes, meta: Mapping[str, Any]) -> bytes:
    """Remove the frozen frames that pad a short sample's MP4, because they would be scored as if they were motion."""
    if meta["n_valid"] == FRAMES:
        return video_bytes
    audio = decode_audio(video_bytes, AUDIO_RATE)[None, : round(meta["n_valid"] / meta["fps"] * AUDIO_RATE)]
    # Re-encode the decoded frames directly, because a detour through RGB would darken them.
    with open_video_stream(video_bytes) as stream:
        return encode_sample(
            iter_frames(stream, meta["n_valid"]), meta["fps"], audio if audio.any() else None, _LOSSLESS
        )


def count_portrait_people(dataset: Path, names: Collection[str]) -> int:
    """Return the number of different people in the portraits of the pairs that :func:`write_inputs` wrote."""
    portrait_ids = (name.partition(DRIVEN_BY_SEPARATOR)[0] for name in names)
    return len(find_first_samples(find_dataset(dataset), portrait_ids))


def pair_results(results: Path, folder: Path, names: Collection[str]) -> list[Pair]:
    """Return the evaluation pair of each name, even if its generated video is missing, so that this counts as a failure.

    Args:
        results: The folder of the generated videos.
        folder: The folder that :func:`write_inputs` wrote.

    Raises:
        UserError: If none of the generated videos exists.
    """
    result_paths = list_files_by_stem(results, "--results", VIDEOS)
    if result_paths.keys().isdisjoint(names):
        raise UserError(f"--results: {results} has no video of these samples; animate {folder / TABLE} first")
    input_paths = {name: _get_input_paths(folder, name) for name in names}
    return [
        Pair(
            name,
            result_paths.get(name, results / f"{name}.mp4"),
            portrait_path,
            video_path,
            None if DRIVEN_BY_SEPARATOR in name else video_path,
        )
        for name, (portrait_path, video_path) in input_paths.items()
    ]


def _claim_files(folder: Path, names: Collection[str]) -> None:
    """Write the table for these pairs, and delete the files of samples that are no longer used.

    The table records which files in the folder are Faceloom's, so it must list each one for as long as it may exist.

    Raises:
        UserError: If the table has been changed, or if a file that it does not list would be overwritten.
    """
    table = folder / TABLE
    lines = table.read_text("utf-8", "replace").splitlines() if table.is_file() else []
    first_cells = (line.partition(",")[0] for line in lines)
    previous_names = [name for name in first_cells if all(map(CLIP_ID.fullmatch, name.split(DRIVEN_BY_SEPARATOR)))]

    # ``refuse_foreign`` raises if a file exists, is not empty, and fails the test. The table passes only if it is
    # exactly what this module would write, and a file that the table does not list never passes.
    refuse_foreign(table, lambda path: path.read_bytes() == _format_table(previous_names))
    for name in _list_sample_ids(names) - _list_sample_ids(previous_names):
        for path in _get_input_paths(folder, name):
            refuse_foreign(path, lambda _: False)

    for name in _list_sample_ids(previous_names) - _list_sample_ids(names):
        for path in _get_input_paths(folder, name):
            path.unlink(missing_ok=True)
    make_folder(folder.absolute())
    write_atomic(table, _format_table(names))


def _list_sample_ids(pair_names: Iterable[str]) -> set[str]:
    """Return the ids of all samples that these pairs use."""
    return {sample_id for pair_name in pair_names for sample_id in pair_name.split(DRIVEN_BY_SEPARATOR)}


def _get_input_paths(folder: Path, pair_name: str) -> tuple[Path, Path]:
    """Return the paths of a pair's portrait and driving video. A sample's id names the pair that drives itself."""
    sample_ids = pair_name.split(DRIVEN_BY_SEPARATOR)
    return folder / f"{sample_ids[0]}.png", folder / f"{sample_ids[-1]}.mp4"


def _format_table(pair_names: Iterable[str]) -> bytes:
    """Return the CSV table of these pairs, with paths that are relative to its folder."""
    rows = ("{},{},{}\n".format(pair_name, *_get_input_paths(Path(), pair_name)) for pair_name in pair_names)
    return "".join(["name,portrait,driving\n", *rows]).encode()


def choose_driving_samples(
    root: Path, samples: ShardedDataset, index_by_id: Mapping[str, int], num_portraits: int, say: Callable[[str], None]
) -> dict[str, str]:
    """Choose for each portrait a driving sample from another video, which shares no known person with the portrait's.

    The portraits' own samples drive each other, the least used first. The remaining samples are a last resort.

    This pairs each portrait with the motion of another person, as in §5.2 of SkyReels-A1.

    Args:
        root: The dataset's folder.
        index_by_id: Maps sample ids to their indices in ``samples``. The first ids are the portraits.
        num_portraits: How many ids become portraits.
        say: Receives notes about portraits that are left out, and about unidentified people.

    Returns:
        The id of the driving sample for each portrait's id. Portraits without a suitable sample are left out.

    Raises:
        UserError: If no portrait has a suitable driving sample.
    """
    people_by_source = list_people_by_source(root)

    @cache
    def get_identities(sample_id: str) -> set[str]:
        """Return the name of a sample's source video, and the ids and names of all known people in that video."""
        source = "{dataset}/{source_key}".format_map(samples.read_file(index_by_id[sample_id], "meta.json"))
        return {source, *people_by_source[source]}

    portrait_ids = [*index_by_id][:num_portraits]
    spare_ids = [*index_by_id][num_portraits:]
    driver_by_portrait = dict[str, str]()
    use_counts = Counter[str]()
    for index, sample_id in enumerate(portrait_ids):
        # Start with the next portrait and wrap around. The sort is stable, so this order decides among equally used
        # samples.
        candidate_groups = portrait_ids[index + 1 :] + portrait_ids[:index], spare_ids
        candidates = chain.from_iterable(sorted(group, key=use_counts.__getitem__) for group in candidate_groups)
        if driver_id := next(
            (candidate for candidate in candidates if get_identities(sample_id).isdisjoint(get_identities(candidate))),
            None,
        ):
            driver_by_portrait[sample_id] = driver_id
            use_counts[driver_id] += 1

    if not driver_by_portrait:
        raise UserError(
            f"the held-out samples of {root} show only one person or one video, so no other person can drive them; "
            "hold out more people, or set held_out_motion=self"
        )
    if num_unpaired := len(portrait_ids) - len(driver_by_portrait):
        say(f"skipped {pluralize(num_unpaired, 'sample')} for which no driving video with only other people was found")

    # A set with one entry holds only the source's name, so nobody in that source has been identified.
    if any(len(get_identities(sample_id)) == 1 for sample_id in (*driver_by_portrait, *use_counts)):
        people_command = format_command("people", root)
        say(
            "some people have not been identified, so a portrait may be driven by the same person; "
            f"to identify them, run: {people_command}"
        )
    return driver_by_portrait
