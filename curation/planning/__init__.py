"""Prepare a curation run: group its clips, choose settings for the hardware, and list the models that it needs.

Start with ``pieces.py``, which splits long clips into *pieces*, and groups clips into *blocks* that are written
together.
"""
