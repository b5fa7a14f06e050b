"""Write the dataset card: the ``README.md`` that describes a dataset to people and to Hugging Face ``datasets``."""
