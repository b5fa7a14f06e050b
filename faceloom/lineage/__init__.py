"""Track which datasets a training run or a *repack* (a copy of a dataset's samples in new tars) was made from.

The links are kept even if a folder in between is deleted. Takedowns, which remove somebody's footage from everything
that was made from it, rely on them. So do the warnings about outdated repacks and leaked validation data.

Start with ``registration.py``. A dataset stores its links through ``shards/side_tables/derivatives.py``.
"""
