"""The hours, storage and bottleneck that ``build --plan`` computes. Nothing is built for it, and torch is not imported."""
