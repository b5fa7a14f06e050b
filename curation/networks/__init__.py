"""Model code that several curation steps share: DINOv2, and a writer of LiteRT (TensorFlow Lite) models."""
