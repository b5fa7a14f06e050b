"""One module for each third-party trainer that ``--for`` supports. CONTRIBUTING.md explains how to add one."""
