"""Measure the image quality of a face: sharpness, lighting, compression, and whether something covers it."""
