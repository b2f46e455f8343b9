//! A Prometheus on a port of the loopback interface that gets its samples by remote write, which can carry stale
//! markers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use litek8s_promql::Labels;
use tempfile::TempDir;

const HANG_GUARD: Duration = Duration::from_secs(120);

pub(super) struct Prometheus {
    process: Child,
    address: String,
    directory: TempDir,
}

impl Prometheus {
    pub(super) fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("prometheus.yml"), "{}").unwrap();
        let process = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.tools/bin/prometheus"))
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .args(["--web.listen-address=127.0.0.1:0", "--web.enable-remote-write-receiver"])
            .current_dir(directory.path())
            .stderr(File::create(directory.path().join("log")).unwrap())
            .spawn()
            .expect("no .tools/bin/prometheus: run `scripts/tools.sh test`");
        let mut prometheus = Self { process, address: String::new(), directory };
        let started = Instant::now();
        loop {
            let log = fs::read_to_string(prometheus.directory.path().join("log")).unwrap();
            let address =
                log.split_once("\"Listening on\" address=").and_then(|(_, rest)| rest.split_once('\n'));
            if let Some((address, _)) = address.filter(|_| log.contains("Server is ready")) {
                prometheus.address = address.to_owned();
                return prometheus;
            }
            assert!(
                started.elapsed() < HANG_GUARD && prometheus.process.try_wait().unwrap().is_none(),
                "{log}"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Sends the times and the bits of the values of each series.
    pub(super) fn write(&self, all: &BTreeMap<Labels, Vec<(i64, u64)>>) {
        let mut request = Vec::new();
        for (labels, samples) in all {
            let mut series = Vec::new();
            for (name, value) in labels.iter() {
                series.extend(field(1, &[field(1, name.as_bytes()), field(2, value.as_bytes())].concat()));
            }
            for (time, bits) in samples {
                let sample = [&[0x09][..], &bits.to_le_bytes(), &[0x10], &varint(time.cast_unsigned())];
                series.extend(field(2, &sample.concat()));
            }
            request.extend(field(1, &series));
        }
        // Snappy: the length, then one literal, whose length less one follows in four bytes.
        let length = u32::try_from(request.len()).unwrap();
        let body = [&varint(length.into())[..], &[63 << 2], &(length - 1).to_le_bytes(), &request].concat();
        let answer = self.send("POST", "/api/v1/write", &body);
        assert!(answer.starts_with("HTTP/1.0 204"), "{answer}");
    }

    pub(super) fn get(&self, path: &str) -> serde_json::Value {
        let answer = self.send("GET", path, &[]);
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).expect(&answer)
    }

    fn send(&self, method: &str, path: &str, body: &[u8]) -> String {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(HANG_GUARD)).unwrap();
        let head = format!("{method} {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A length-delimited field of a protobuf message.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[(number << 3) | 2][..], &varint(bytes.len() as u64), bytes].concat()
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
    bytes
}
