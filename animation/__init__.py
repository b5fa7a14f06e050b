"""Inference: make a video from a model checkpoint, a portrait and a driving video (SkyReels-A1 §3)."""

if __name__ == "animation":  # The package was imported by its former top-level name.
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
