"""What a model keeps for the backward pass, and in which precision."""
