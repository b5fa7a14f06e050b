repository: AndresAriasUrena/matrices-felade
commit: 21d6d61b7557d836b1b4eaee6bf40ff274997b37
videos:
  - path: public/videos/testimonio1.mp4
    sha256: "4f3189898462fc5b221c3ed39a8ed7285baa711cebe5a2fbdee2cdb1047cd7f3"
    traits: [conversation, low bitrate, medium skin]
    cuts: [8.47, 14.1, 17.93, 20.9, 32.13]
    jump_cuts: []
    spans:
      - [0, 0.4, usable]
      - [0.4, 1.05, transition]
      - [1.05, 1.83, unsure]
      - [1.83, 8.47, usable]
      - [8.47, 14.1, small, other people, transition]
      - [14.1, 14.6, transition]
      - [14.6, 15.17, usable]
      - [15.17, 15.4, transition]
      - [15.4, 17.93, usable]
      - [17.93, 20.9, small, other people, transition]
      - [20.9, 21.77, transition]
      - [21.77, 22.3, usable]
      - [22.3, 22.73, transition]
      - [22.73, 32.13, usable]
      - [32.13, 34.77, no face]
    overlays:
      - [0, 6.8, 0, 0.73, 1, 1]
      - [0.47, 32.13, 0.81, 0.03, 0.97, 0.12]
