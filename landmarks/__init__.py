"""3D expression landmarks (step 4 of curation; SkyReels-A1 §3.2): detection, metric geometry, retargeting and drawing.

The central type is the *record* (``record.py``), which holds the landmarks of one face in every frame of a clip. A
build calls ``curation/_analyse/track.py``, which tracks a face with ``landmarker.py``. Training and animation retarget
the record through ``backend.py``, and draw it with ``drawing.py``.
"""

if __name__ == "landmarks":  # The package was imported by its former name, without ``faceloom.``.
    from faceloom._compat.names import answer

    # Register this package with Faceloom's import hook, which then gives ``landmarks.X`` the same module object as
    # ``faceloom.landmarks.X``.
    __path__ = answer(__name__, __file__)
