"""Made-up annotation files and file names in the formats of DFEW, HDTF, NeRSemble and Panda-70M."""

import csv
import io
import json
from collections.abc import Mapping

import numpy as np
from scipy.spatial.transform import Rotation

# As the repository has them: no header, a byte-order mark, no newline at the end of some, spaces at the ends of lines.
TABLES = {
    "RD_annotion_time.txt": "Radio11.mp4 00:30-01:00 01:30-02:30\nRadio6.mp4 00:00-00:10 00:20-00:40 ",
    "RD_video_url.txt": "Radio11 https://www.youtube.com/watch?v=abc_DEF-123&t=6s\nRadio6 https://x/\nRadio24 https://y/\n",
    "RD_crop_wh.txt": "Radio11_0.mp4 412 599 0 599\nRadio11_1.mp4 400 600 0 600\nRadio6_1.mp4 1 2 3 4\n",
    "RD_crop_ratio.txt": "Radio11_0.mp4 1.2",
    "RD_resolution.txt": "Radio11.mp4 720\nRadio6.mp4 0\n",
    "WDA_annotion_time.txt": "CatherineCortezMasto.mp4  10:00-10:30\n",
    "WDA_video_url.txt": "\ufeffCatherineCortezMasto https://www.youtube.com/watch?v=ccm\n",
}
FRONTAL = "222200037"
RIG = {FRONTAL: (0.0, 0.0), "1": (-12.0, 5.0), "2": (12.0, 0.0), "3": (40.0, 0.0), "4": (-40.0, 0.0), "5": (0.0, -20.0)}
COLUMNS = ("videoID", "url", "timestamp", "caption", "matching_score", "desirable_filtering", "shot_boundary_detection")


def split(kind: str, number: int, rows: dict[object, object], spelling: str = "(single-labeled)") -> dict[str, str]:
    text = "\ufeffvideo_name,label\r\n" + "".join(f"{clip},{label}\r\n" for clip, label in rows.items())
    return {f"EmoLabel_DataSplit/{kind}{spelling}/set_{number}.csv": text}


def camera(yaw_deg: float, pitch_deg: float, world: Rotation | None = None) -> np.ndarray:
    """World-to-camera of a camera 1 m from the origin that looks at it, OpenCV's convention.

    In a world with x right, y down, z away from the frontal camera: turned ``yaw_deg`` to the right about the vertical axis
    and raised by ``pitch_deg``. ``world`` turns the world.
    """
    place = Rotation.from_euler("xy", [-pitch_deg, -yaw_deg], degrees=True).apply([0, 0, -1])
    z = -place
    x = np.cross([0, 1, 0], z)
    x /= np.linalg.norm(x)
    rotation = np.stack([x, np.cross(z, x), z])
    pose = np.eye(4)
    pose[:3, :3] = rotation if world is None else rotation @ world.as_matrix().T
    pose[:3, 3] = [0, 0, 1]
    return pose


def calibration(rig: dict[str, tuple[float, float]] = RIG) -> str:
    return json.dumps({"world_2_cam": {s: camera(*angles).tolist() for s, angles in rig.items()}, "intrinsics": []})


def videos(participant: str, sequence: str, *serials: str) -> list[str]:
    return [f"{participant}/sequences/{sequence}/images/cam_{serial}.mp4" for serial in serials]


def url(video: str) -> str:
    return f"https://www.youtube.com/watch?v={video}"


def row(video: str, clips: int, **changes: object) -> dict[str, object]:
    """A row of the CSV file: ``clips`` desirable clips of one shot each."""
    spans = [[f"0:00:{10 * i:02}.000", f"0:00:{10 * i + 9:02}.567"] for i in range(clips)]
    return {
        "videoID": video,
        "url": url(video),
        "timestamp": spans,
        "caption": [f"A man, who says 'no' {i}" for i in range(clips)],
        "matching_score": [0.5] * clips,
        "desirable_filtering": ["desirable"] * clips,
        "shot_boundary_detection": [[["0:00:00.000", "0:00:09.567"]]] * clips,
        **changes,
    }


def table(*rows: dict[str, object], columns: tuple[str, ...] = COLUMNS) -> dict[str, str]:
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(columns)
    writer.writerows([str(cells[column]) for column in columns] for cells in rows)
    return {"train.csv": text.getvalue()}


def file(video: int, clip: int) -> str:
    return f"{video // 100:05}/{video:07}_{clip:05}.mp4"


def clip_files(*places: tuple[int, int], videos: Mapping[int, str] | None = None) -> dict[str, str]:
    """The files of clips, by row and number, with the .json beside each. Row 5 is of the video ``v5`` unless given."""
    files = {}
    for row_number, clip in places:
        address = url((videos or {}).get(row_number, f"v{row_number}"))
        name = file(row_number, clip)
        files |= {
            name: "",
            name.replace(".mp4", ".json"): json.dumps({"caption": 'a "url": "x"', "url": address}, indent=4),
        }
    return files
