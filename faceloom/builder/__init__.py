"""The implementation of ``faceloom build``, which lists, curates, audits and exports footage in one run.

The public interface is :func:`faceloom.build`. The order of the steps is in ``runner.py``.

``sources/`` lists the footage, ``steps/`` has the steps, and ``summary/`` reports the result. ``forecast/`` implements
``--plan``, ``person/`` implements ``--person``, and ``overview/`` prepares the tables for ``faceloom review``.
"""
