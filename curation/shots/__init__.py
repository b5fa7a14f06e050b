"""Detect where shots end, at cuts, transitions and jump cuts, and detect repeated or frozen frames."""
