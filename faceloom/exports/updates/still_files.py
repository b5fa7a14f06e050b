"""Update the stills of an export, in ``images/``, to match its dataset.

The images are copied from the dataset, so no source is read. The *list* is the export's table of stills. A file is
listed before it is written, and deleted before it leaves the list, so the list covers every file even after a kill. The
takedown of a person also *withholds* (drops) the stills that may show that person.

The caller must hold the export's lease, and write the trainer's lists afterwards. The functions may raise ``OSError``
and :class:`UserError`.
"""

import io
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
from PIL import Image, ImageOps

from faceloom.exports.clip_files import move_files, remove_files
from faceloom.exports.stills import IMAGES, STILLS_LIST, ExportedStill, list_stills
from faceloom.exports.storage import find_files, read_bytes_if_exists
from faceloom.exports.targets.still_buckets import separate_sizes
from faceloom.exports.targets.target import ASIDE, Target
from faceloom.exports.updates.edits import is_edited, remove_edited_backups
from faceloom.record_types import Size
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.decisions.stills import (
    STILL_FILE,
    STILLS_FOLDER,
    StillRow,
    read_still_image,
    read_stills,
    resolve_still_decisions,
)
from faceloom.shards.decisions.verdicts import get_withheld_reason
from faceloom.shards.side_tables.prompts import read_prompts
from faceloom.shards.side_tables.trigger import add_trigger_word
from faceloom.storage import whole_files as storage
from faceloom.usable.samples import find_usable_stills

_STILLS_PER_TASK = 500


@dataclass(frozen=True)
class StillChanges:
    """The numbers of stills that an update has added, removed and resized.

    Attributes:
        prompts: The number of changed prompts.
        edited: The caption files that did not get their new prompt, because the user has edited them.
    """

    added: int = 0
    removed: int = 0
    prompts: int = 0
    edited: tuple[Path, ...] = ()
    resized: int = 0


def sync_stills(
    dataset: Path, out: Path, target: Target, before_change: Callable[[], None] = lambda: None
) -> StillChanges:
    """Add, remove, resize and recaption the stills of an export, and return what has changed.

    Images and caption files that the user has edited are not overwritten. The edited caption of a removed still is
    moved to the set-aside folder, and comes back if the still does.

    Args:
        before_change: Called before the list is updated, if any entry differs.
    """
    wanted_rows = [row for row in find_usable_stills(dataset) if row["caption"]]
    old_stills = {still.still_id: still for still in restore_stills_list(dataset, out)}
    if not wanted_rows and not old_stills:
        return StillChanges()

    # Describe the stills as they should be. A trainer that scales all images of one shape alike may need other sizes.
    trigger = prompts.trigger if (prompts := read_prompts(dataset)) else None
    new_stills = {row["still_id"]: _make_list_entry(row, trigger) for row in wanted_rows}
    if target.trainer.buckets_by_shape:
        sizes = separate_sizes({still.size for still in new_stills.values()}, target.multiple)
        new_stills = {
            still_id: still.with_size(sizes.get(still.size, still.size)) for still_id, still in new_stills.items()
        }

    # An image whose size changes is written again, unless the user has retouched it.
    rows_by_id = {row["still_id"]: row for row in wanted_rows}
    resized_pairs = [
        (still, new_stills[still_id])
        for still_id, still in old_stills.items()
        if new_stills.get(still_id, still).size != still.size
    ]
    stale_images = []
    for (old_still, new_still), is_unedited in zip(
        resized_pairs, _are_images_unedited(dataset, out, rows_by_id, resized_pairs), strict=True
    ):
        if is_unedited:
            stale_images.append(out / old_still.file)
        else:
            new_stills[old_still.still_id] = new_still.with_size(old_still.size)

    removed_stills = [still for still in old_stills.values() if still.still_id not in new_stills]
    recaptioned_stills = [
        still for still in new_stills.values() if old_stills.get(still.still_id, still).prompt != still.prompt
    ]
    edited_stills = [
        still
        for still in recaptioned_stills
        if is_edited(out / _get_caption_name(still), old_stills[still.still_id].prompt, still.prompt)
    ]

    # Delete the outdated files and update the list. Whatever is then missing, new or outdated, is written afterwards.
    if [*new_stills.values()] != [*old_stills.values()]:
        before_change()
        edited_caption_names = (
            _get_caption_name(still)
            for still in removed_stills
            if is_edited(out / _get_caption_name(still), still.prompt)
        )
        move_files(out, [(name, f"{ASIDE}/{name}") for name in edited_caption_names])
        _delete_stills(out, target, removed_stills)
        storage.remove_files(
            stale_images + [out / _get_caption_name(still) for still in set(recaptioned_stills) - set(edited_stills)]
        )
        _write_list(out, [*new_stills.values()])

    # This count includes the resized images, which are not reported as added.
    num_written = _write_missing_files(dataset, out, wanted_rows, [*new_stills.values()])
    return StillChanges(
        num_written - len(stale_images),
        len(removed_stills),
        len(recaptioned_stills) - len(edited_stills),
        tuple(out / _get_caption_name(still) for still in edited_stills),
        len(stale_images),
    )


def restore_stills_list(dataset: Path, out: Path) -> list[ExportedStill]:
    """Return the export's stills, and recreate their list if it was deleted.

    The new list has those images in the export that the dataset knows. Otherwise they would be mistaken for the user's
    own.
    """
    if not (listed_stills := list_stills(out)) and (image_names := storage.file_names(out / IMAGES)):
        trigger = prompts.trigger if (prompts := read_prompts(dataset)) else None
        if listed_stills := [
            _make_list_entry(row, trigger) for row in resolve_still_decisions(dataset) if row["file"] in image_names
        ]:
            _write_list(out, listed_stills)
    return listed_stills


def remove_taken_down_stills(dataset: Path, out: Path, target: Target, before_change: Callable[[], None]) -> bool:
    """Delete the export's files of the stills that the dataset has lost, or withholds after a takedown.

    If a listed still is removed, the backups of edited files are deleted too, except those of ``dataset.toml``.

    Args:
        before_change: Called before listed stills are removed.

    Returns:
        Whether the list has changed.
    """
    staying_ids = set(read_stills(dataset)["still_id"].to_pylist())
    listed_stills = list_stills(out)
    set_aside_captions = (path for path in find_files(out / ASIDE / IMAGES, "*.txt") if STILL_FILE.fullmatch(path.name))
    storage.remove_files([path for path in set_aside_captions if path.stem not in staying_ids])
    if listed_stills:
        staying_ids -= {
            row["still_id"] for row in resolve_still_decisions(dataset) if get_withheld_reason(row["drops"])
        }
    if removed_stills := [still for still in listed_stills if still.still_id not in staying_ids]:
        before_change()
        _delete_stills(out, target, removed_stills)
        remove_edited_backups(out)
        _write_list(out, [still for still in listed_stills if still.still_id in staying_ids])
    return bool(removed_stills)


def remove_orphaned_stills(dataset: Path, out: Path, target: Target) -> None:
    """Delete the export's unlisted stills whose images are still in the dataset's folder, but have no row there.

    This happens if a newer version of a build is copied over an older copy: the tables are replaced, but the files of
    stills that were removed in between remain. Only the leftover image in the dataset shows that such a file in the
    export is not the user's own. If there are any such stills, the backups of edited files are deleted too, except
    those of ``dataset.toml``.
    """
    if names := [name for name in storage.file_names(dataset / STILLS_FOLDER) if STILL_FILE.fullmatch(name)]:
        known_ids = {*read_stills(dataset)["still_id"].to_pylist(), *(still.still_id for still in list_stills(out))}
        candidates = (ExportedStill(Path(name).stem, f"{IMAGES}/{name}", "", 0, 0) for name in names)
        if orphans := [
            still for still in candidates if still.still_id not in known_ids and (out / still.file).exists()
        ]:
            remove_edited_backups(out)
            _delete_stills(out, target, orphans)


def _make_list_entry(still: StillRow, trigger: str | None) -> ExportedStill:
    """Return the list entry for a still of the dataset, in its stored size and with the trigger word in its prompt."""
    prompt = add_trigger_word(still["caption"] or "", trigger)
    return ExportedStill(still["still_id"], f"{IMAGES}/{still['file']}", prompt, still["width"], still["height"])


def _get_caption_name(still: ExportedStill) -> str:
    """Return the path of a still's caption file within the export."""
    return f"{IMAGES}/{still.still_id}.txt"


def _render_still(dataset: Path, still: ExportedStill, sha256: str, stored_size: Size) -> bytes:
    """Return the bytes of a still's image for the export.

    In its stored size, this is the dataset's file. In another size, it is scaled and centre-cropped, as the trainer
    would do.
    """
    data = read_still_image(dataset, {"file": Path(still.file).name, "sha256": sha256})
    if still.size == stored_size:
        return data
    with Image.open(io.BytesIO(data)) as image, io.BytesIO() as buffer:
        ImageOps.fit(image, still.size, Image.Resampling.LANCZOS).save(buffer, image.format, quality=97, subsampling=0)
        return buffer.getvalue()


def _are_images_unedited(
    dataset: Path, out: Path, rows: Mapping[str, StillRow], versions: Sequence[Sequence[ExportedStill]]
) -> list[bool]:
    """Return for each still whether its image may be replaced, because it is missing or equals one of the expected
    versions.

    Any other image has been retouched by the user.

    Args:
        rows: The dataset's row of each still, by id.
        versions: For each still, its list entries in the sizes that Faceloom may have written.
    """

    def is_unedited(index: int) -> bool:
        row = rows[versions[index][0].still_id]
        data = read_bytes_if_exists(out / versions[index][0].file)
        return data is None or data in (
            _render_still(dataset, version, *_get_checksum_and_size(row)) for version in versions[index]
        )

    return list(storage.map_blocks(out, is_unedited, range(len(versions))))


def _get_checksum_and_size(still: StillRow) -> tuple[str, Size]:
    """Return the SHA-256 checksum and the ``(width, height)`` of a still's image in the dataset."""
    return still["sha256"], (still["width"], still["height"])


def _delete_stills(out: Path, target: Target, stills: Sequence[ExportedStill]) -> None:
    """Delete the images, caption files and cached latents of stills. A cache that many stills share is emptied.

    The latents must go now, because a later takedown would not know that these stills were in the export.
    """
    if ids := {still.still_id for still in stills}:
        # `packed_caches` are the trainer's caches with many items in one file. Only those of the stills are emptied,
        # and not those of the clips.
        still_caches = tuple(folder for folder in target.packed_caches if folder.startswith(IMAGES))
        remove_files(out, replace(target, packed_caches=still_caches), ids)
        storage.remove_temporaries(out / IMAGES)
        storage.remove_files([out / name for still in stills for name in (still.file, _get_caption_name(still))])


def _write_list(out: Path, stills: Sequence[ExportedStill]) -> None:
    """Write the list of stills, or delete it if there are none."""
    if stills:
        storage.write_table(out / STILLS_LIST, pa.Table.from_pylist([still._asdict() for still in stills]))
    else:
        storage.remove_files([out / STILLS_LIST])


def _write_missing_files(
    dataset: Path, out: Path, dataset_rows: Sequence[StillRow], listed_stills: Sequence[ExportedStill]
) -> int:
    """Write the images and caption files that the listed stills lack, and return the number of images written."""
    storage.make_folder(out / IMAGES)
    storage.remove_temporaries(out / IMAGES)
    existing_names = {
        f"{folder}/{name}" for folder in (IMAGES, f"{ASIDE}/{IMAGES}") for name in storage.file_names(out / folder)
    }
    checksum_and_size_by_id = {row["still_id"]: _get_checksum_and_size(row) for row in dataset_rows}
    incomplete_stills = [
        _IncompleteStill(
            still,
            checksum_and_size_by_id[still.still_id],
            existing_names & {still.file, _get_caption_name(still), f"{ASIDE}/{_get_caption_name(still)}"},
        )
        for still in listed_stills
        if not existing_names.issuperset((still.file, _get_caption_name(still)))
    ]
    batches = [
        incomplete_stills[start : start + _STILLS_PER_TASK]
        for start in range(0, len(incomplete_stills), _STILLS_PER_TASK)
    ]
    return sum(map_tasks(partial(_write_still_batch, dataset.absolute(), out.absolute()), batches, None))


class _IncompleteStill(NamedTuple):
    """A listed still that lacks its image or its caption file.

    Attributes:
        stored: The checksum and size of its image in the dataset.
        there: Which of its image, caption file and set-aside caption file exist, as paths within the export.
    """

    still: ExportedStill
    stored: tuple[str, Size]
    there: set[str]


def _write_still_batch(dataset: Path, out: Path, incomplete_stills: Sequence[_IncompleteStill]) -> int:
    """Write the missing files of a batch of stills, and return the number of images written.

    A caption file that was set aside is moved back instead of being written anew.
    """

    def write(index: int) -> bool:
        still, checksum_and_size, existing_names = incomplete_stills[index]
        image_name = still.file
        caption_name = _get_caption_name(still)
        if caption_name not in existing_names and f"{ASIDE}/{caption_name}" in existing_names:
            storage.move_file(out / ASIDE / caption_name, out / caption_name)
        elif caption_name not in existing_names:
            storage.write_atomic(out / caption_name, still.prompt.encode())
        if image_name not in existing_names:
            storage.write_atomic(out / image_name, _render_still(dataset, still, *checksum_and_size))
        return image_name not in existing_names

    return sum(storage.map_blocks(out, write, range(len(incomplete_stills))))
