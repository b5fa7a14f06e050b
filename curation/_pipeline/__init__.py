"""What a face worker does with a clip: analyse, select, cut."""
