"""Work with *marks*, which are reviewers' judgements of footage: draw spot checks, import marks, and derive thresholds."""
