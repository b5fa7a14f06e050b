"""The descriptions of statistics that users see in ``explain``, the audit page and the manual.

A statistic's own ``meaning`` is stored in the ledger's metadata and can never be reworded, so the displayed texts are
kept here. A packaged measure keeps those of its columns in its class.
"""

from faceloom.curation.config import CurationConfig, declarations
from faceloom.curation.measure.packaged import find_packaged_owner
from faceloom.curation.rules.statistics import Statistic

DESCRIPTIONS = {
    "duplicate": "1 if an earlier video in the manifest is byte-identical",
    "photo": "1 if the file is a photo with a face; otherwise not measured",
    "audio_only": "1 if the file has audio but no video (needs voice.find)",
    "damaged": "1 if frames are missing or cannot be decoded exactly",
    "width_px": "display width of the video",
    "height_px": "display height of the video",
    "source_fps": "median frame rate of the video",
    "duration_s": "time from the first to the last frame of the video or segment",
    "analysis_fps": "frame rate at which the video is analysed",
    "repeated_share": (
        "fraction of sampled frames that repeat the previous frame; "
        "if quality.repeat_fps is set, it is measured on a window's frames at that rate"
    ),
    "combed_share": "fraction of frames that have interlacing artefacts or are flagged as interlaced (needs video.decomb)",
    "slowed_by": "capture rate in the file's tags divided by the frame rate, or 1 (needs video.vet)",
    "sped_up_by": "frame rate divided by the capture rate in the file's tags, or 1 (needs video.vet)",
    "stereo_3d": "1 if the file is tagged as stereoscopic (needs video.vet)",
    "declared_generated": "1 if the file's metadata marks it as generated, which is not verified (needs video.vet)",
    "sideways": "1 if the faces in the shot are sideways or upside down (needs video.vet)",
    "swapped_colours": "1 if the largest face in the shot has red and blue swapped (needs video.vet)",
    "bars_share": "fraction of the frame that is filled by constant bars at its edges",
    "inset": "visible fraction of the faintest edge of a picture-in-picture inset around the face",
    "face_run_s": "longest time for which face detection sees the main face, ignoring single missed detections, "
    "plus one detection interval at each end (so it can exceed the video's length)",
    "contested_share": "fraction of sampled frames with a second face that is large enough to count",
    "contested_run": "longest run of sampled frames with a second face that is large enough to count",
    "clear_run_s": "longest time without a second face, or the whole duration if that face is tolerated",
    "background_faces": "largest number of other faces, of any size, in one sampled frame",
    "people": "largest number of people in the shot at once whose faces are large enough to count",
    "posters": "number of other faces that do not move, and are therefore treated as posters",
    "mirrors": "number of other faces that are mirror images of the main face",
    "face_height_px": "median height of the main face from forehead to chin, in source pixels",
    "face_frame_share": "median height of the main face as a fraction of the frame height, excluding black bars",
    "photo_distance": "embedding distance between the face and the most similar photo (needs --person)",
    "cuts": "number of cuts in the video",
    "dissolves": "number of gradual transitions between shots",
    "leaps": "number of frames in which the image jumps, and pose, expression or head shape changes implausibly fast",
    "found_share": "fraction of analysed frames in which the main face was tracked",
    "track_run_s": "longest time for which the main face was tracked, across cuts",
    "shot_run_s": "longest time for which the main face was tracked within one shot",
    "single_run_s": "longest time for which the main face was tracked within one shot, without a second face",
    "ungraded": "1 if the footage looks ungraded: it has neither black nor white, and the skin is pale",
    "outside_share": "fraction of frames in which more than 15% of the face box is outside the frame",
    "poster_in_crop": "largest fraction of a head on a poster that is inside the crop",
    "mirror_in_crop": "largest fraction of a head in a mirror that is inside the crop",
    "other_in_crop": "largest fraction of another person's head that is inside the crop",
    "silhouette_share": "fraction of the crop that is covered by other people's bounding boxes",
    "passer_share": "fraction of the crop that passers-by cross",
    "overlay_share": "fraction of the crop that is covered by subtitles, logos and other overlays",
    "headroom": "median space between the forehead and the top of the crop",
    "off_centre": "p90 of the face's distance from the centre of the crop, as a fraction of the crop's width",
    "face_crop_share": "median height of the face as a fraction of the crop's height",
    "frozen_share": "fraction of frames that repeat the previous frame",
    "held_s": "duration of the longest freeze that overlaps the window",
    "replayed_share": "fraction of frames that replay earlier ones, in a loop or after a boomerang reverses",
    "clipped_share": "upper quartile of the fraction of skin pixels with a clipped colour channel",
    "contrast": "how much darker the shadows are than the highlights, in the face and in the frame",
    "colour_jump": "largest sudden change in the ratio of two colour channels of the skin",
    "occluded_share": "fraction of frames in which something covers the face",
    "no_audio": "1 if the video has no audio (needs voice.find and sound.required)",
    "audio_gain_db": "gain that is applied to quiet speech in the shot (needs voice.find)",
    "audio_replaced": "1 if an audio file is read instead of the video's own audio; null unless it has both",
    "hand_share": "fraction of sampled frames (two per second) with a hand in front of the face",
    "speech_share": "fraction of the window's shot in which somebody speaks",
    "still_lips_share": "fraction of the window's shot in which somebody speaks while the lips are still",
    "audio_moved_ms": "delay that sound.fix_sync adds to the audio; null if there is none",
    "sync_offset_ms": "delay of the lips behind the audio; negative if the lips are early, null if it is uncertain",
    "sync_gain": "how well lip motion matches the audio, with 0 for no match; SyncNet's confidence with sound.syncnet",
    "text_share": "largest fraction of the crop that text covers in a sampled frame (one per second)",
    "face_text_share": "largest fraction of the face box that text covers in a sampled frame",
    "expression_activity": "mean deviation of the 51 blendshapes over time",
    "expression_strength": (
        "mean norm of the weighted blendshapes, excluding blinks and gaze "
        "(measured in a build, or if motion.min_expression_strength is set)"
    ),
    "yaw_p10_deg": "p10 of |yaw| (needs motion.max_held_yaw_deg)",
    "pose_p95": (
        "p95 of each frame's largest pose angle, as a multiple of that angle's default threshold; "
        "pitch is measured from its median"
    ),
    "motion_score": "sum of the motion scores of head, mouth and expression, each capped at 1",
    "upscale": "output pixels per source pixel",
    "pad_share": "fraction of the output's width that is filled by black bars",
}
"""The displayed description of each ledger column whose stored meaning is not plain enough."""


def describe_statistic(statistic: Statistic, config: CurationConfig | None) -> str:
    """Return the description of a statistic for users. A user's own measure keeps the wording that it declares."""
    is_users_own = any(
        declared.code and statistic.name in map(declared.column_name, declared.statistics)
        for declared in declarations(config)
    )
    if is_users_own:
        return statistic.meaning
    if owner := find_packaged_owner(statistic.name):
        measure_class, name = owner
        return measure_class.displayed_meanings.get(name, statistic.meaning)
    return DESCRIPTIONS.get(statistic.name, statistic.meaning)
