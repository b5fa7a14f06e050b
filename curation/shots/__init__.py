"""Detect where shots end, at cuts, transitions and jump cuts, and detect repeated or frozen frames.

``shots.py`` finds cuts and dissolves in the *analysed frames*, the subset of the source frames in which faces are
tracked. The other modules need every source frame. ``edits.py`` scores possible edits, ``steps.py`` computes optical
flow at them, ``jumps.py`` classifies them, and ``rechecks.py`` decides. ``repeats.py`` finds repeats and freezes.

Their input is a :class:`FrameChanges`, which divides each frame into R × C *cells*. A cell's *change* is its difference
from the previous frame, and its *surprise* is the part of that which smooth motion does not explain. A *step* is the
transition from one source frame to the next. A *repeat* is a frame that only shows the previous image again. A *burst*
is a run of frames in which most of the image changes far more than usual, as in a flash or a transition.

In array shapes, N counts source frames and T counts analysed frames.
"""
