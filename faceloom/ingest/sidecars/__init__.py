"""Read captions and download details from the sidecar files next to a build's videos, and report unused files.

Start with ``folders.py``. The build's step is in ``faceloom/builder/steps/sidecars.py``.

A *lease* is a lock that keeps other writers out. The dataset's *catalogue* caches the blocks' small tables in *volumes*
of many blocks. ``ARCHIVE!`` is the path of an archive's top folder.
"""
