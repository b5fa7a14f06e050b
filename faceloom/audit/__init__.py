"""Tools that examine a curated dataset: why its clips were rejected, and what other thresholds would keep."""
