"""Read and write files on a local disk or at a URL: paths, transfers, temporary files and safe overwriting.

Start with ``location.py``, which turns a string into a path, and ``whole_files.py``, which reads and writes files.
``transfers.py`` retries remote requests, ``guard.py`` and ``runs.py`` handle outages, and ``node_cache.py`` shares
local copies between processes. ``archives/`` reads archives as folders.

Terms of this package:

- A *run* is a long command. Its *driver* is the process that runs the command and hands out work to Ray workers.
- A *lease* is a file that keeps a second driver out of a folder. A run must not write after losing its lease.
- An *outage* means that a whole storage is unreachable or busy, or refuses the credentials.
- An error is *transient* if trying again may help, and *refused* if access is denied or there are no valid credentials.
- A *transfer* is an operation of one or more requests that is retried as a whole.
- A *key* is a path within an fsspec file system, without the protocol.
- A *member* is a file inside a zip, tar or Parquet file, which counts as an *archive*.
- A *takedown* deletes footage or a person from a dataset, and leaves a record called a *receipt*.
"""
