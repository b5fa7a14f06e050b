repository: oseni99/beejay
commit: 3327693a87e451c2dad223c5871e58f84e9c3b93
videos:
  - path: public/videos/testimonial1.mp4
    sha256: "2047ac7996f7807516d2083bcbf350d0579be50ad8b090e92b45cd4c4cdd54c6"
    traits: [phone, upright, dark skin]
    cuts: []
    jump_cuts: [2.43, 4.4, 5.77, 18.03, 19.37, 20.53, 21.33, 21.77, 21.93, 22.03, 24.6, 25.93, 27.1, 31.43]
    spans:
      - [0, 18.03, usable]
      - [18.03, 19.37, cut off]
      - [19.37, 21.33, covered, cut off]
      - [21.33, 21.77, covered]
      - [21.77, 22.03, unsure]
      - [22.03, 26.75, usable]
      - [26.75, 27.1, covered, cut off]
      - [27.1, 28.25, cut off]
      - [28.25, 31.43, usable]
      - [31.43, 31.8, covered]
      - [31.8, 32.53, usable]
    overlays:
      - [0, 32.53, 0.05, 0.11, 0.99, 0.14]
      - [0.3, 20.3, 0.04, 0.72, 0.96, 0.79]
      - [21.93, 24.53, 0.3, 0.73, 0.7, 0.77]
      - [25.9, 32.53, 0.24, 0.73, 0.7, 0.77]
      - [0, 2.3, 0.69, 0.93, 0.95, 0.97]
      - [2.3, 32.53, 0.87, 0.93, 0.95, 0.97]
