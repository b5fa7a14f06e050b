"""Find *copies* (near-duplicate footage) and similar faces by comparing *signatures*, the stored fingerprints of clips."""
