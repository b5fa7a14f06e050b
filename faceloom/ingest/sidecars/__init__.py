"""Read captions and download details from the sidecar files next to a build's videos, and report unused files.

Start with ``folders.py``. The build's step is in ``faceloom/builder/steps/sidecars.py``.
"""
