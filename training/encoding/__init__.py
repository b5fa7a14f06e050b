"""``faceloom encode``: the codecs that turn a sample's frames into latents, and the plan and worker that apply them.

Start with ``encoder.py``, which encodes one sample, and ``plan.py``, which says what is left to encode. ``codec.py``
defines the interface that ``vae.py`` and ``pixels.py`` implement, and ``drawings.py`` draws the landmarks.

The samples come from the dataset's *base layer*, which curation wrote. :mod:`faceloom.shards.derivation` runs the
workers, and stores the latents as a new layer.
"""
