//! An image's layers, and the JSON of its manifests and configuration.
#![no_main]

#[path = "../../../node-agent/kubelet/image/src"]
mod image {
    pub(crate) mod json;
    pub(crate) mod tar;
}

use std::io::{self, Cursor, Read};

/// Has the kinds of fields that manifests have.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Document {
    config: Option<Box<Document>>,
    env: Vec<String>,
    user: String,
    size: u64,
}

libfuzzer_sys::fuzz_target!(|blob: &[u8]| {
    let _ = image::json::from_slice::<Document>(blob);
    let layer = with_checksums(blob);
    let mut reader = image::tar::Reader::new(layer.as_slice());
    // A sparse file can be endless. The store's quota ends it.
    while let Ok(Some(_)) = reader.next_entry()
        && io::copy(&mut (&mut reader).take(1 << 17), &mut io::sink()).is_ok_and(|copied| copied < 1 << 17)
    {
    }
    let mut reader = image::tar::Reader::new(Cursor::new(layer));
    while let Ok(Some(_)) = reader.next_entry()
        && reader.skip_content().is_ok()
    {}
});

/// Otherwise nearly every mutation of a header would end at its checksum.
fn with_checksums(blob: &[u8]) -> Vec<u8> {
    let mut layer = blob.to_vec();
    for header in layer.chunks_exact_mut(512).filter(|block| block[257..].starts_with(b"ustar")) {
        header[148..156].fill(b' ');
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    }
    layer
}
