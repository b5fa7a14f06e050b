"""Support a curation run: test the libraries, run measures on GPUs, write blocks of samples, and complete the dataset."""
