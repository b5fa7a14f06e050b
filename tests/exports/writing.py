"""Write parts of an export without running one."""

from faceloom.exports.plan import sync_with_dataset
from faceloom.exports.targets.contents import TrainerListEntry
from faceloom.exports.targets.frames import parse_frames
from faceloom.exports.targets.lists import write_all_lists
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
    return changes.removed + changes.mending
