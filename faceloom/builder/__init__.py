"""The implementation of ``faceloom build``, which lists, curates, audits and exports footage in one run.

The public interface is :func:`faceloom.build`. The order of the steps is in ``run.py``.
"""
