repository: tabish748/wamp-analytics
commit: deffb74db31a2050856bfb6a0ee89046cfdb9a30
videos:
  - path: public/videos/client1.mp4
    sha256: "4acd116d27cd323a3a62f38e0077f7bc9bbb90bd87b23ebdabfd3179bb83a163"
    traits: [low bitrate, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 55.26, usable]
    overlays:
      - [0, 55.26, 0.71, 0.88, 0.97, 0.96]
