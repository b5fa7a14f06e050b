"""Choose the device that models run on, keep their results reproducible, and recognise old or failing GPUs.

Start with ``device.py``.
"""
