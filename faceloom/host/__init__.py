"""The local machine: its hardware, operating system, installation, folders and terminal.

Code that differs between systems belongs here. Start with ``machine.py``. ``gpu/`` chooses devices, and ``messages/``
formats what commands print.
"""
