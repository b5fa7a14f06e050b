"""Read and write video files for curation, animation and evaluation."""
