"""Write, read and check the side tables: the files that a dataset keeps beside its tars and its ledger.

Each kind has a module. The main ones are ``analysis.py``, ``captions.py``, ``people.py``, ``measures.py`` (added
columns), ``worse_copies.py`` and ``receipts.py``. ``contents/kinds.py`` declares how commands treat each kind.
"""
