"""Control which activations a model keeps for the backward pass, and in which precision."""
