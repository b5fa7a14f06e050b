"""Predict what other settings would give, by selecting windows again from a dataset's stored analysis. No video is read."""
