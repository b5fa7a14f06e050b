"""Evaluating a model on the samples of a dataset."""
