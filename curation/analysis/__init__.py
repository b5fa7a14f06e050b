"""The first phase of curation: find the shots of a clip, the people in each shot, and their face landmarks."""
