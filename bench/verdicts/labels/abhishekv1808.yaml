repository: abhishekv1808/edgegriptyres
commit: 9a8965a9e2f360e721de4383c32caa3167bd5fa1
videos:
  - path: public/videos/interview1.mp4
    sha256: "6a7c23e20441a6075cd582d820dcd14b9c8a36459378ff204d8ddc3ffc44c42e"
    traits: [upright, hand-held, medium skin]
    cuts: [2.4, 6.1, 8.13, 9.3, 10.87, 12.4, 13.23, 13.83, 14.83, 15.73, 16.87, 17.97, 18.4, 18.87, 19.37, 19.83, 20.33, 20.8, 21.27, 21.77]
    jump_cuts: [4.37]
    spans:
      - [0, 2.4, no face]
      - [2.4, 6.1, usable]
      - [6.1, 9.3, no face]
      - [9.3, 10.87, unsure]
      - [10.87, 12.4, turned]
      - [12.4, 13.83, no face]
      - [13.83, 14.83, turned]
      - [14.83, 17.97, no face]
      - [17.97, 18.4, turned, cut off]
      - [18.4, 20.33, no face]
      - [20.33, 21.27, turned, other people]
      - [21.27, 24.97, no face]
    overlays:
      - [2.7, 6.1, 0.08, 0.79, 0.92, 0.845]
      - [9.37, 10.7, 0.18, 0.79, 0.8, 0.845]
