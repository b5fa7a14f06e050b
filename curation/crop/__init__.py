"""Step 3 of the paper's data pipeline: the crop to 480 × 720 (SkyReels-A1 §5.1).

The input is the landmarks and frames of a window. The output is one fixed crop, and the cropped frames. In this
package's names, such as :class:`CropWindow`, "window" usually means the crop rectangle.

Curation calls ``choose_sample_crop`` in ``neighbours.py``. When it exports clips for another trainer, it calls
``search_crop`` in ``search.py`` instead, or ``choose_export_crop`` in ``export_crop.py`` unless the framing is
``auto``. It scales the frames with ``planes.py``. ``window.py`` has the basic geometry. ``upright.py`` tightens the
crop of a close-up that would be mostly black bars.

The modules of this package share these terms:

- The *subject* (:class:`CropSubject`) is the tracked face that a crop must show. Its ``content`` is the part of the
  frame that may be shown, and ``avoid`` lists the boxes to leave out. Its ``place`` has boxes around the face and the
  head over all frames, of which only ``whole_head`` is not clipped to the content. Its ``core_box`` is tighter than the
  head's box, and holds what every crop should include: face, hair, ears and chin.
- A *neighbour* is another real person. Their head is ``large`` if crops must leave it out, and ``small`` if they may
  show it. An *overlay* is a caption or graphic that was laid over the footage, and a *sign* is something that may be
  one.
- A crop that extends beyond the usable columns of the source gets black *bars*. Its ``pad_share`` is their fraction of
  its width, and ``shown`` is the range of source columns between them. Its ``upscale`` is the output px per source px,
  and ``part_inside(box)`` is the fraction of a box's area that it shows.
- A ``Region`` is x, y, width and height, whereas arrays of boxes hold x0, y0, x1 and y1.
"""
