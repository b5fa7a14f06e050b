"""The implementation of :func:`faceloom.open`, which gives trainers and auditors access to a dataset from Python."""
