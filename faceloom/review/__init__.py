"""The server behind ``faceloom review``: a local web page on which a person watches and corrects the training data.

Start with ``server.py``. The page is in ``assets/``, and ``media/`` makes its videos. The decisions are stored by
``shards/decisions/``, and a build applies them in ``faceloom/builder/steps/decisions/``.
"""
