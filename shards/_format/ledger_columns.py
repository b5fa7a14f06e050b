"""The columns that the ledgers of older versions lack. Readers see them as null there."""

import pyarrow as pa
import pyarrow.compute as pc

CUT_COLUMN, TRIED_CUTS_COLUMN = "review_cut", "review_cuts_tried"
"""The id of the decision that made a sample; and for a piece, as JSON by id, why each of its cuts was refused, or null."""
STRETCHES_TYPE = pa.list_(
    pa.struct(
        [
            ("lane", pa.int32()),
            ("t0_s", pa.float64()),
            ("t1_s", pa.float64()),
            ("outcome", pa.string()),
            ("rule", pa.string()),
            ("value", pa.float64()),
            ("threshold", pa.float64()),
            ("sample", pa.string()),
            ("face", pa.list_(pa.float32())),
        ]
    )
)
_STATISTICS = (
    *("audio_only", "people", "photo_distance", "ungraded", "other_in_crop", "silhouette_share", "passer_share"),
    *("overlay_share", "headroom", "off_centre", "face_crop_share", "no_audio", "audio_gain_db", "hand_share"),
    *("speech_share", "still_lips_share", "sync_offset_ms", "sync_gain", "text_share", "face_text_share"),
    *("held_s", "replayed_share", "clipped_share", "contrast", "colour_jump"),
    "combed_share",
    *("slowed_by", "sped_up_by", "stereo_3d", "declared_generated", "sideways", "swapped_colours"),
    "yaw_p10_deg",
    "damaged",
    "photo",
    "expression_strength",
)
NEWER_COLUMNS_SCHEMA = pa.schema(
    {
        **dict.fromkeys(("audio_path", "may_show", "audio_unused", "file_checksum", "track"), pa.string()),
        **dict.fromkeys(_STATISTICS, pa.float64()),
        **dict.fromkeys(("box", "leap_marks"), pa.list_(pa.float64())),
        "text_boxes": pa.list_(pa.float32()),
        **dict.fromkeys(("lane", "revision"), pa.int32()),
        "stretches": STRETCHES_TYPE,
        **dict.fromkeys((CUT_COLUMN, TRIED_CUTS_COLUMN, "failed_with"), pa.string()),
    }
)


def to_display_rules(rules: pa.Array, faces: pa.Array) -> pa.Array:
    """The ``rules`` of stretches as people are told them.

    ``no_face`` also rejects a face that is seen too briefly, but nobody would call that no face.
    """
    is_seen = pc.and_kleene(pc.equal(rules, "no_face"), pc.is_valid(faces))
    return pc.if_else(pc.fill_null(is_seen, False), "face_lost", rules)
