"""Write the dataset card: the ``README.md`` that describes a dataset to people and to Hugging Face ``datasets``.

``card.py`` writes the card. ``sections.py`` has the sections that it shares with the cards of repacks and exported
shards. In a card, a *source* is the name of an input dataset. A *spot check* is a manual review of a random draw of
samples.
"""
