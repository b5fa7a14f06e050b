"""Model code that several curation steps share: DINOv2 in ``dino.py``, and a writer of LiteRT (TensorFlow Lite) models
in ``litert_graph.py``.
"""
