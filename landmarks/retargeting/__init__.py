"""Transfer the expression, gaze and head motion of a driving face to a portrait (SkyReels-A1 §3.2).

Start with ``transfer.py``. ``landmarks/mediapipe/backend.py`` builds on it.
"""
