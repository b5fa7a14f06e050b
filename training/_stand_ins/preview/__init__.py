"""The preview: a small model that learns in minutes how lips and eyes move.

The paper's model relies on a pretrained base to carry a face into every frame. The preview has none, so a fixed rule
moves the head, and the networks see only the aligned face. They predict where each of its pixels comes from in the
portrait, and where the inside of the mouth shows. Nothing else is generated, so the result is as sharp as the portrait.
"""

PREVIEW_NOTE = (
    "this is a preview: a small model learns how lips and eyes move, and a rule shifts, tilts and scales the head; it says "
    "nothing about the quality of the large model"
)
"""The note that commands show about the preview model."""
