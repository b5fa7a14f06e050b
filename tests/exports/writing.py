"""Write parts of an export without running one."""

from dataclasses import replace

from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.contents import TrainerListEntry
from faceloom.exports.targets.frames import parse_frames
from faceloom.exports.targets.lists import write_all_lists
from faceloom.exports.updates.sync import sync_with_dataset
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import location


def write_lists(out, target, frames, clips, sizes=None, frames_of=None, voiced=()):
    """Write the trainer's lists, its configurations and the README.

    Args:
        frames: The length or lengths of the clips.
        clips: The id and prompt of each clip.
        sizes: The width and height of each clip, by id. By default, all are 720×480.
        frames_of: The length of each clip by id, if there are several lengths.
        voiced: The ids of the clips that have a reference voice.
    """
    entries = (
        TrainerListEntry(
            clip_id,
            prompt,
            sizes[clip_id] if sizes else None,
            frames_of[clip_id] if frames_of else None,
            clip_id in voiced,
        )
        for clip_id, prompt in clips
    )
    write_all_lists(out, target, parse_frames(frames), entries)


def follow_takedowns(dataset, out):
    """Apply the dataset's takedowns to an export. Return the number of clips that were removed or must be cut again."""
    changes = sync_with_dataset(location(dataset), location(out), "takedowns")
    return changes.removed + changes.num_mending


def adapt_to_face_crop(dataset, trainer, monkeypatch):
    """Make a dataset's stored crops count as chosen for a trainer, whether or not its clips follow the face.

    A trainer whose clips do also accepts the dataset's size and short samples from then on.
    """
    record = DatasetRecord.load(dataset)
    sizes = record.config["export"]["sizes"]
    export = {"sizes": sizes}
    if face_crop := TARGETS[trainer].face_crop:
        export |= {"face_share": face_crop.face_fraction, "framing": "close"}
        presets = {"stored": tuple(map(tuple, sizes))}
        monkeypatch.setitem(
            TARGETS, trainer, replace(TARGETS[trainer], sizes=presets, min_frames=1, typical_frames=50, min_take=50)
        )
    record.model_copy(update={"config": record.config | {"export": export}}).save(dataset)
