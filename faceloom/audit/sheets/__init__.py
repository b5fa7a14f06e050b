"""Draw the contact sheets of ``faceloom inspect``: what kept samples contain, and why other footage was rejected.

Start with ``kept_samples.py`` or ``rejected_footage.py``. ``evidence.py`` and ``stretch_evidence.py`` compute the
*evidence* for a rejection, which is a rule's value in each frame. A *contact sheet* is a PNG with thumbnails and
statistics of one sample, video or stretch.

A rule's *scope* is the step that measures its statistics. The *census* is the step of sparse face detection.

An analysed face track's ``sampling`` has the times of its analysed frames on the file's clock, and their indices in the
source. Its ``followed`` is the tracked face, or None. In that, ``track.record`` has the landmarks as fractions of the
frame (``points``), and marks the frames that show the face (``found``).
"""
