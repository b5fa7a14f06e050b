"""Turn the samples of a held-out dataset into inputs on which a model is evaluated."""
