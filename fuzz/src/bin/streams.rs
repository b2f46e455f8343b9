//! What servers and agents read from kubectl and from each other. The first byte chooses the protocol.
#![no_main]

#[path = "../../../libs/daemon/src/streams/frame.rs"]
mod channels;
#[path = "../../../node-agent/kubelet/volume/src/archive/format.rs"]
mod format;
#[path = "../../../apiserver/src/streams/spdy/headers.rs"]
mod headers;
#[path = "../../../node-agent/kubelet/volume/src/replica/record.rs"]
mod replica;
#[path = "../../../apiserver/src/streams/spdy/frame.rs"]
mod spdy;

use crate as archive;

libfuzzer_sys::fuzz_target!(|input: &[u8]| match input {
    [0, stream @ ..] => {
        let mut reader = spdy::Reader::new(stream);
        while futures::executor::block_on(reader.next()).is_ok() {}
    }
    [1, stream @ ..] => {
        let mut frames = channels::Frames::default();
        frames.push(stream);
        while let Ok(Some(_)) = frames.take() {}
    }
    [2, stream @ ..] => {
        let mut stream = stream;
        let Ok(mut reader) = format::Reader::new(&mut stream) else { return };
        while reader.record().is_ok() {}
    }
    [3, stream @ ..] => {
        let mut stream = stream;
        while replica::Record::read(&mut stream).is_ok() {}
    }
    [4, message @ ..] => litek8s_raft::fuzzing::decode(message),
    _ => {}
});
