"""Create and store captions, the texts that describe what the samples of a dataset show."""
