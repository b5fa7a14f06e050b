"""The second stage: from the analysis to windows, with their crops and the rules that cost the rest."""
