"""The files of a dataset: how each kind is written, read and checked."""
