"""Turn datasets into training batches: read the samples, compute their loss weights, and draw their random values."""
