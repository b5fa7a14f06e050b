"""Produce the files of an exported clip: cut them from the source video, or reuse files that were cut earlier.

Start with ``cutter.py``, which calls the modules for the videos, the audio, the reference image and the caption. Its
inputs and results are defined in ``takes.py``: a ``KeptSample`` is a sample that is to be exported, a ``ClipCutSpec``
has the frames and crop that were chosen for it, and a ``Cut`` is the result.

*Curation* is the run that made the dataset, and a *build* is the command that curates and then exports. A *precut* is a
clip that a build has already cut while it had the frames in memory. It is made from a *draft*, a sample that still
lacks its optical flow and face tokens.

A clip's *candidates* are the samples that may provide its references. They are None if the export does not record
origins. ``KeptSample.cut_id`` is set if a reviewer has cut the clip by hand, which exempts it from the quality rules.
"""
