"""Writes samples as input for ``faceloom animate --batch``.

A pair is named after the sample whose first frame is the portrait and, if another one drives it, also after that. A video
that drives its own first frame is also the truth.
"""

import heapq
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import Any

import cv2

from faceloom.curation.footage.mp4 import AUDIO_RATE
from faceloom.curation.footage.sample_video import SampleVideoConfig, encode_sample
from faceloom.errors import UserError
from faceloom.evaluation._held_out.drivers import choose_driving_samples
from faceloom.evaluation._held_out.folder import FOLDER as FOLDER
from faceloom.evaluation.pairs import VIDEOS, Pair, _list_files_by_stem
from faceloom.host._commands import quote_path
from faceloom.managing._lineage.originals import register_evaluation
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._reading.skipped import LEFT_OUT_KEY, SkippedSamples
from faceloom.shards._side_tables.derivatives import DRIVEN_BY_SEPARATOR
from faceloom.shards.cache import shared_cache
from faceloom.shards.index import DamageError
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.schema import CLIP_ID, FRAMES
from faceloom.shards.video import _decode_audio, _iter_frames, _open_video_stream, decode_video
from faceloom.storage._whole_files import make_folder, write_atomic
from faceloom.storage.location import is_remote
from faceloom.storage.overwriting import refuse_foreign

TABLE = "pairs.csv"
_SPARE = 1024
"""Further samples that may drive, in case the chosen ones all show one person."""
_LOSSLESS = SampleVideoConfig(crf=0, preset="ultrafast")


def write_inputs(
    dataset: Path,
    folder: Path,
    most: int,
    skipped: SkippedSamples | None = None,
    motion: str = "self",
    say: Callable[[str], None] = lambda _note: None,
) -> list[str]:
    """Write ``ID.png`` and ``ID.mp4`` for at ``most`` pairs to ``folder``, and their table. Returns their names.

    A run that has split the dataset gives what its validation has ``skipped``. ``motion`` is ``held_out_motion``.
    The files of samples that an earlier call chose, but not this one, are deleted. Raises :class:`UserError` if the dataset
    is empty or damaged, or if a file of the user is in the way.
    """
    try:
        cache = shared_cache() if is_remote(dataset) else None
        resuming = None if skipped is None else {LEFT_OUT_KEY: skipped}
        samples = ShardedDataset(dataset, ["video.mp4", "meta.json"], cache=cache, leave_out=True, resuming=resuming)
        numbers = {samples.key(number): number for number in range(len(samples))}
        dropped = set(SampleTable(dataset).read_left_out("not_dropped")["clip_id"].to_pylist() if skipped else ())
        chosen = {name: numbers[name] for name in heapq.nsmallest(most + _SPARE, numbers.keys() - dropped)}
        if not chosen:
            raise UserError(f"{dataset} holds no samples to evaluate on; choose another --held-out")
        if not all(map(CLIP_ID.fullmatch, chosen)):  # files are named after them
            raise DamageError(f"{dataset} has a sample without a valid id")
        names = [*chosen][:most]
        if motion == "other":
            names = [
                *map(
                    DRIVEN_BY_SEPARATOR.join,
                    choose_driving_samples(find_dataset(dataset), samples, chosen, most, say).items(),
                )
            ]
        _claim(folder, names)
        register_evaluation(find_dataset(dataset), folder)
        for name in sorted(_list_samples(names)):
            video = _drop_padding(*(samples.read_file(chosen[name], field) for field in ("video.mp4", "meta.json")))
            portrait, driving = _name_files(folder, name)
            # `animate` repeats a pair whose files are newer than its result.
            if not (portrait.is_file() and driving.is_file() and driving.read_bytes() == video):
                write_atomic(portrait, cv2.imencode(".png", decode_video(video)[0, ..., ::-1])[1].tobytes())
                write_atomic(driving, video)
    except DamageError as error:
        raise UserError(f"{error}; find all damage with: faceloom verify {quote_path(dataset)}") from None
    return names


def _drop_padding(video: bytes, meta: Mapping[str, Any]) -> bytes:
    """Cut a sample's ``video`` to its own frames. A frozen end would be scored like motion."""
    if meta["n_valid"] == FRAMES:
        return video
    audio = _decode_audio(video, AUDIO_RATE)[None, : round(meta["n_valid"] / meta["fps"] * AUDIO_RATE)]
    with _open_video_stream(video) as stream:  # a detour through RGB would darken the frames
        return encode_sample(
            _iter_frames(stream, meta["n_valid"]), meta["fps"], audio if audio.any() else None, _LOSSLESS
        )


def pair_results(results: Path, folder: Path, names: Collection[str]) -> list[Pair]:
    """A pair for each of ``names``, so that a missing result counts as failed. Raises :class:`UserError` if all are."""
    made = _list_files_by_stem(results, "--results", VIDEOS)
    if made.keys().isdisjoint(names):
        raise UserError(f"--results: {results} has no video of these samples; animate {folder / TABLE} first")
    files = {name: _name_files(folder, name) for name in names}
    return [
        Pair(
            name,
            made.get(name, results / f"{name}.mp4"),
            portrait,
            video,
            None if DRIVEN_BY_SEPARATOR in name else video,
        )
        for name, (portrait, video) in files.items()
    ]


def _claim(folder: Path, names: Collection[str]) -> None:
    """The table says which files are ours, so it lists each one for as long as it may exist."""
    table = folder / TABLE
    lines = table.read_text("utf-8", "replace").splitlines() if table.is_file() else []
    listed = (line.partition(",")[0] for line in lines)
    before = [name for name in listed if all(map(CLIP_ID.fullmatch, name.split(DRIVEN_BY_SEPARATOR)))]
    refuse_foreign(table, lambda path: path.read_bytes() == _format_table(before))
    for name in _list_samples(names) - _list_samples(before):
        for path in _name_files(folder, name):
            refuse_foreign(path, lambda _: False)
    for name in _list_samples(before) - _list_samples(names):
        for path in _name_files(folder, name):
            path.unlink(missing_ok=True)
    make_folder(folder.absolute())
    write_atomic(table, _format_table(names))


def _list_samples(names: Iterable[str]) -> set[str]:
    return {sample for name in names for sample in name.split(DRIVEN_BY_SEPARATOR)}


def _name_files(folder: Path, name: str) -> tuple[Path, Path]:
    samples = name.split(DRIVEN_BY_SEPARATOR)
    return folder / f"{samples[0]}.png", folder / f"{samples[-1]}.mp4"


def _format_table(names: Iterable[str]) -> bytes:
    rows = ("{},{},{}\n".format(name, *_name_files(Path(), name)) for name in names)
    return "".join(["name,portrait,driving\n", *rows]).encode()
