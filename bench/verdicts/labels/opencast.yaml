repository: opencast/opencast
commit: 436e9532f28f4b926b0aab8c54421b42e1a16286
videos:
  - path: modules/common/src/test/resources/av.mov
    sha256: "3cc90b916486418dc5610e36bde894b4003c371196a60dade339ca9a3c0331ea"
    traits: []
    cuts: []
    jump_cuts: []
    spans:
      - [0, 10.46, no face]
    overlays: []
