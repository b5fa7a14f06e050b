repository: Victor-br-santo/Curso-frances
commit: c5ce8c22117606984aa5010cb98cb68af64763ba
videos:
  - path: public/videos/depoimento2.mp4
    sha256: "15f5f2e705000a1307d9d46637506a34597e64e8f9b42c3014fabd4059540cff"
    traits: [hand-held, low bitrate, light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 23.83, covered]
    overlays: []
