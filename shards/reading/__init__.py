"""The building blocks of :mod:`faceloom.shards.reader` and :mod:`faceloom.shards.loader`."""
