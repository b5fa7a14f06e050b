"""The implementation of ``faceloom build``, which lists, curates, audits and exports footage in one run.

The public interface is :func:`faceloom.build`. The order of the steps is in ``runner.py``.

``sources/`` lists the footage, ``steps/`` has the steps, and ``summary/`` reports the result. ``forecast/`` implements
``--plan``, ``person/`` implements ``--person``, and ``overview/`` prepares the tables for ``faceloom review``. What
``--for`` adds is in ``faceloom/exports/building/``, which this package reaches through :mod:`faceloom.add_ons`.

A build's folder holds a manifest, a dataset and, with ``--for``, an export of clips for a trainer, which is the
*target*. An *entry* is a row of the manifest (a ``Clip``): a video, or a *segment* of a long one. Entries are curated
in *blocks*, whose results are written together. The *ledger* has a row with the outcome of each entry, and one for each
further sample. A *rule* is a filter, and a *stretch* is a time span of a face track with one outcome and reason. A
*window* is a range of frames that can become a sample, and a *measure* is a plug-in that scores windows. A *still* is a
single image of a person for training. A *take* is a clip of variable length that covers a continuous span which passes
the filters (``--frames take``).

The dataset also stores its *analysis* (shots, faces and landmarks), which a *rebuild* in another folder reads with
``--reuse``. A *decision* is something that a reviewer did. A *takedown* removes footage for good, and its *receipt*
keeps that footage out. An export saves its options in its *record*, and a *job* is the lease that keeps a second
command out and records the state of the running one.
"""
