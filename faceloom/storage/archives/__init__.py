"""Read zip, tar and Parquet files as read-only folders, without unpacking them first.

A file in an archive is a *member*. Its path is ``ARCHIVE!/name``, where ARCHIVE is a local path or a URL.
"""
