"""Add metadata tags to a video."""

import av


def tag(path, tags, suffix=".mp4", of_video=()):
    target = path.with_name(f"tagged{suffix}")
    with av.open(path) as source, av.open(target, "w", options={"movflags": "use_metadata_tags"}) as out:
        out.metadata.update(tags)
        copies = [out.add_stream_from_template(stream) for stream in source.streams]
        copies[0].metadata.update(of_video)
        for packet in source.demux():
            if packet.size:
                packet.stream = copies[packet.stream.index]
                out.mux(packet)
    return str(target)
