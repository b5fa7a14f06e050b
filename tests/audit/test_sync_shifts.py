from faceloom.audit.sync_shifts import describe_shifts
from tests.curation.ledgers import decided, write_whole_dataset


def test_shifted_samples_are_counted_and_the_largest_shifts_are_named(tmp_path):
    shifts_ms = [90.0, -400.0, 200.0, 120.0]
    shifted = [decided(n, sync_gain=0.5, sync_offset_ms=ms, audio_moved_ms=ms) for n, ms in enumerate(shifts_ms)]
    others = [decided(4, sync_gain=0.5, sync_offset_ms=10.0), decided(5), decided(6)]
    del (
        others[1].statistics["sync_offset_ms"],
        others[2].statistics["sync_offset_ms"],
        others[2].statistics["sync_gain"],
    )
    write_whole_dataset(tmp_path, [shifted[:2], shifted[2:] + others])
    moved, unknown = describe_shifts(tmp_path)
    assert "4 samples" in moved
    assert f"{shifted[1].clip.source_key} (400 ms earlier), {shifted[2].clip.source_key} (200 ms later)" in moved
    assert "90 ms" not in moved
    assert "1 sample " in unknown


def test_nothing_is_said_about_audio_that_is_in_sync(tmp_path):
    write_whole_dataset(tmp_path, [[decided(0, sync_gain=0.5, sync_offset_ms=10.0), decided(1)]])
    assert describe_shifts(tmp_path) == []
