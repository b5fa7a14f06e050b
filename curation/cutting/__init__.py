"""The third phase of curation: turn a selected window of frames into the encoded fields of a training sample."""
