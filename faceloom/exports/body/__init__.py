"""Track a person's body and hands, and draw the skeleton that Wan-Animate is trained on.

Start with ``tracking.py``. Exports use it in ``faceloom/exports/clips/poses.py``.
"""
