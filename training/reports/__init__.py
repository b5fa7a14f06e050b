"""Report the progress of a training run: its metrics, its display on a terminal, and its log.

Start with ``metrics.py``. ``metrics_display.py`` shows the progress, ``run_log.py`` keeps the log, and ``uploads.py``
copies growing files to remote storage.
"""
