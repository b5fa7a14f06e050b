repository: Fidhaatp/nura
commit: 644b1ba82e7a3daf79fb2070c81e95ccebc95c60
videos:
  - path: assets/videos/testimonial1.mp4
    sha256: "79dac75b8ac3df807b2cdb6ab080fe14846cab5c70c9ed3cfe6072b3331f7883"
    traits: [conversation, upright, medium skin]
    cuts: [5.21, 7.12]
    jump_cuts: [1.17]
    spans:
      - [0, 5.21, small]
      - [5.21, 7.12, no face]
      - [7.12, 7.79, cut off, turned, overlay]
    overlays:
      - [0, 5.21, 0.7, 0.03, 0.96, 0.07]
      - [0, 5.21, 0.05, 0.78, 0.95, 0.86]
      - [7.12, 7.79, 0.7, 0.03, 0.96, 0.07]
      - [7.12, 7.79, 0.05, 0.78, 0.95, 0.86]
      - [0.8, 4.6, 0.37, 0.67, 0.95, 0.75]
