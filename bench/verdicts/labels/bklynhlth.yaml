repository: bklynhlth/sample_data
commit: 594cb2cc670a7eea275de77e8ad9afacb11285f3
videos:
  - path: video_files/sentences_1_video.mp4
    sha256: "d566dd42aacd8622c4f23193fddb2e306e92835348bec5aff0d262daa90fef07"
    traits: [light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 17.76, usable]
    overlays:
      - [0, 17.76, 0, 0.975, 0.1, 1]
  - path: video_files/sentences_2_video.mp4
    sha256: "4304aa0035b93ff4d95c14303e29d2ddcb4f68e5717056400c70140ead6ce847"
    traits: [light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 16.4, usable]
    overlays:
      - [0, 16.4, 0, 0.975, 0.1, 1]
  - path: video_files/sentences_4_video.mp4
    sha256: "7b5f94904ff11f9abc9129d178ec6e04e184a3f1138830f093d79fb588a65e98"
    traits: [light skin]
    cuts: []
    jump_cuts: []
    spans:
      - [0, 16.04, usable]
    overlays:
      - [0, 16.04, 0, 0.975, 0.1, 1]
