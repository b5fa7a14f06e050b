"""Produce the files of an exported clip: extract them from the source video, or reuse files that were extracted earlier.

Start with ``extractor.py``, which calls the modules for the videos, the audio, the reference image and the caption. Its
inputs and results are defined in ``takes.py``: a ``KeptSample`` is a sample that is to be exported, a ``ClipSpec``
has the frames and crop that were chosen for it, and an ``Extraction`` is the result.

*Curation* is the run that made the dataset, and a *build* is the command that curates and then exports. An *early clip* is a
clip that a build has already extracted while it had the frames in memory. It is made from a *draft*, a sample that still
lacks its optical flow and face tokens.

A clip's *candidates* are the samples that may provide its references. They are None if the export does not record
origins. ``KeptSample.trim_id`` is set if a reviewer has trimmed the clip by hand, which exempts it from the quality rules.
"""
