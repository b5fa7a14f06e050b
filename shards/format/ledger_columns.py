"""Define the ledger columns that a block may lack. Readers see them as null in such a block.

A *trim* is a span that a reviewer has chosen to become a sample.
"""

import pyarrow as pa
import pyarrow.compute as pc

TRIM_COLUMN = "review_cut"
"""The column with the id of the review decision that trimmed a sample, if there is one."""
TRIED_TRIMS_COLUMN = "review_cuts_tried"
"""The column, in a manifest entry's own row, with a JSON object that maps the id of each trim to why it was refused, or
to null.
"""
TURNS_COLUMN = "turns"
"""The column that says who speaks when, as JSON. ``curation/audio/stored_turns.py`` describes it."""
MADE_BY_COLUMN = "made_by"
"""The column with the version of Faceloom that made a row. Only the blocks of a record's later ``runs`` store it. For
the other rows, readers fill in the record's ``begun_by``.
"""
SAMPLE_SPAN_COLUMN = "sample_span_s"
"""The column in which a repack, which has no stretches, keeps the start and end of the sample in a manifest entry's own
row.
"""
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
"""The type of the column ``stretches``. ``sample`` is the id of the sample that the stretch became, if any, and
``face`` is a box in fractions of the frame. A rejected stretch names the failed ``rule``, with its measured ``value``
and its ``threshold``.
"""
_NEWER_STATISTICS = (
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
    "audio_replaced",
    "audio_moved_ms",
)
NEWER_COLUMNS_SCHEMA = pa.schema(
    {
        **dict.fromkeys(("audio_path", "may_show", "audio_unused", "file_checksum", "track"), pa.string()),
        **dict.fromkeys(_NEWER_STATISTICS, pa.float64()),
        **dict.fromkeys(("box", "leap_marks"), pa.list_(pa.float64())),
        "prefer_audio_file": pa.bool_(),
        "text_boxes": pa.list_(pa.float32()),
        **dict.fromkeys(("lane", "revision"), pa.int32()),
        "stretches": STRETCHES_TYPE,
        TURNS_COLUMN: pa.string(),
        **dict.fromkeys((TRIM_COLUMN, TRIED_TRIMS_COLUMN, "failed_with", MADE_BY_COLUMN), pa.string()),
    }
)
"""The names and types of the columns that a block may lack. ``docs/reference/format.md`` describes the ledger's
columns, and ``docs/reference/rules.md`` the statistics, which are the measured numbers that the rules judge.
"""


def to_display_rules(rules: pa.Array, faces: pa.Array) -> pa.Array:
    """Return the rule names of stretches as they are shown to users.

    The rule ``no_face`` also rejects a face that is seen too briefly. That would be misleading, so it becomes
    ``face_lost`` if the stretch has a face box.

    Args:
        rules: The rule of each stretch.
        faces: The face box of each stretch, or null.
    """
    is_brief_face = pc.and_kleene(pc.equal(rules, "no_face"), pc.is_valid(faces))
    return pc.if_else(pc.fill_null(is_brief_face, False), "face_lost", rules)
