"""The preview: a small model that learns in minutes how lips and eyes move.

The paper's model relies on a pretrained base to carry a face into every frame. The preview has none, so a fixed rule
moves the head, and the networks see only the aligned face. They predict where each of its pixels comes from in the
portrait, and where the inside of the mouth shows. Nothing else is generated, so the result is as sharp as the portrait.

The demo has too few people for that, and uses a variant with a geometric mouth, the *warp model* in ``warp.py``.

Start with ``model.py``. A *view* is a small, aligned crop of the face, in a frame or in a landmark drawing. A *change*
of the portrait's view has four channels. The first two are a flow: the offset in x and y, in pixels of the view, from
which each pixel is taken. The other two are the *cover*: how much of the pixel shows the dark of the mouth, and how
much shows teeth.
"""

PREVIEW_NOTE = (
    "this is a preview: a small model learns how the lips and eyes move, and a 2D warp shifts, tilts and scales the "
    "head. The result does not indicate the quality of the full-size model"
)
"""The note that commands show about the preview model."""

WARP_NOTE = (
    "this is the demo's warp model: a geometric warp moves the lips, and only its strength is learned. It follows the "
    "landmarks about as well after training on delayed ones, so the result is not evidence of learning. Nor does it "
    "indicate the quality of the full-size model"
)
"""The note that commands show about the warp model."""


def get_preview_note(is_warp: bool) -> str:
    """Return the note to show with the warp model, or with the preview."""
    return WARP_NOTE if is_warp else PREVIEW_NOTE
