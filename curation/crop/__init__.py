"""Step 3 of the paper's data pipeline: the crop to 480 × 720 (SkyReels-A1 §5.1).

The input is the landmarks and frames of a *window*, a range of frames that can become a training sample. The output is
one fixed crop, and the cropped frames. In this package's names, "window" usually means the crop rectangle instead.

Curation calls ``choose_sample_crop`` in ``neighbours.py``. When it exports clips for another trainer, it calls
``search_crop`` in ``search.py`` instead, or ``choose_export_crop`` in ``export_crop.py`` unless the framing is
``auto``. It scales the frames with ``planes.py``. ``window.py`` has the basic geometry. ``upright.py`` tightens the
crop of a close-up that would be mostly black bars.
"""
