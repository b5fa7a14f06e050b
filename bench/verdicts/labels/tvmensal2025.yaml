repository: tvmensal2025/ayla-magic-mirror
commit: 67851410b3c4a954c96f9d95b8bb301be6c26481
videos:
  - path: public/videos/depoimento-1.mp4
    sha256: "d61dec0d426814a928325c656a5ff27e59b8efb0f28529c67d8b981be3304974"
    traits: [upright, low bitrate, medium skin]
    cuts: [4.17, 6.67, 11.43, 24.53, 34.67, 42.6]
    jump_cuts: [14.83]
    spans:
      - [0, 3.9, no face]
      - [3.9, 4.17, no face, transition]
      - [4.17, 6.67, no face]
      - [6.67, 42.33, small]
      - [42.33, 42.85, small, transition]
      - [42.85, 47.57, no face]
    overlays:
      - [7.07, 10.53, 0.03, 0.81, 0.61, 0.91]
      - [11.93, 42.57, 0.14, 0.73, 0.86, 0.83]
