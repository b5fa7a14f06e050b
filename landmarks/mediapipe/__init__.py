"""Run MediaPipe's face and hand models, and provide the default landmark backend.

The models run on LiteRT; start with ``face_networks.py``. ``mediapipe_graph.py`` uses Google's own package instead.
"""
