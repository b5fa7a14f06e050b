"""A build on S3 is played, decided about and updated."""

from faceloom.review.media import renderer
from faceloom.review.media.jobs import MediaItem, MediaRequest
from faceloom.shards.side_tables.receipts import key_of
from faceloom.storage.location import location
from tests.review import clicking_footage
from tests.review.clicking_footage import (
    CLICK_S,
    at,
    click_s,
    exported,
    picture,
    take_down,
    write_rejected,
    write_sample,
)
from tests.review.serving import served
from tests.s3 import error

talk = clicking_footage.talk


def test_a_clip_is_played_dropped_and_taken_out_of_the_export(tmp_path, talk, s3):
    item = write_sample(tmp_path / "dataset", talk)
    video = exported(tmp_path, item)
    key, played = f"build/{video.relative_to(tmp_path)}", tmp_path / "played.mp4"
    with served(s3.put_folder(tmp_path, "build"), environment=s3.environment) as server:
        assert [card["id"] for card in server.cards()] == [item.clip_id]
        picture(server.request("GET", f"clip/{item.clip_id}/still").content)
        server.decide("caption", "clip", item.clip_id, text="mine")
        assert server.decide("drop", "clip", item.clip_id)["summary"]["export"]["behind"] == 1
        assert len(s3.objects("build/dataset/decisions")[".jsonl"].splitlines()) == 2
        assert s3.objects(key)
        assert (answer := server.request("POST", "export", json={})).ok, answer.text
        assert (server.get("summary")["export"]["behind"], s3.objects(key)) == (0, {})
        played.write_bytes(server.request("GET", f"clip/{item.clip_id}/video").content)
        assert clicking_footage.packets(played) == clicking_footage.packets(video)
        server.stop()
    assert not s3.objects("build/dataset/driver")


def test_a_remote_source_is_played_until_it_is_taken_down(tmp_path, talk, s3):
    clip = write_rejected(tmp_path / "set", f"{s3.put_folder(talk.parent, 'in')}/{talk.name}")
    root = location(s3.put_folder(tmp_path / "set", "set"))
    (tmp_path / "job").mkdir()
    made = renderer.make_media_file(
        job := MediaRequest(root, None, "video", MediaItem(0, clip, 0.0, 2.0), tmp_path / "job")
    )
    assert (click_s(made.path), made.is_current()) == (at(CLICK_S), True)
    take_down(root, key_of("clip", clip))
    assert (renderer.make_media_file(job), made.is_current()) == ("this footage was taken down", False)


def test_a_bucket_that_refuses_writing_is_only_looked_at(dataset, s3):
    url = s3.put_folder(dataset, "set")
    with (
        s3.fault("^(PUT|DELETE)", error("403 Forbidden", "AccessDenied")),
        served(url, environment=s3.environment) as server,
    ):
        assert "read-only" in server.decide("drop", "clip", server.cards(1)[0]["id"], status=422)["message"]
