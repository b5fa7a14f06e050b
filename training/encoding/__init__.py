"""``faceloom encode``: the codecs that turn a sample's frames into latents, and the run that stores the latents.

The latents are added to the dataset as a *layer*, which is a group of sample fields with its own tar files.

Start with ``encoder.py``.
"""
