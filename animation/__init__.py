"""Animates portraits: from a checkpoint, a portrait and a driving video to a video (SkyReels-A1 §3)."""

if __name__ == "animation":  # imported by its former name
    from faceloom._compat.names import answer

    __path__ = answer(__name__, __file__)
