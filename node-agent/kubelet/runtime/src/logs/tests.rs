//! The writer and the reader together, on real files.

use std::io::Write;

use futures::{FutureExt, TryStreamExt};

use super::*;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn writer(rotation: Rotation) -> (tempfile::TempDir, PathBuf, LogWriter) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("web/0.log");
    let writer = LogWriter::open(&path, rotation).unwrap();
    (dir, path, writer)
}

async fn text(path: &Path, options: Options) -> String {
    let chunks: Vec<_> = read(path, options, None).await.unwrap().try_collect().await.unwrap();
    String::from_utf8(chunks.concat()).unwrap()
}

fn numbers(range: std::ops::Range<u32>) -> String {
    range.map(|number| format!("line {number}\n")).collect()
}

#[tokio::test]
async fn lines_are_joined_per_stream_and_selected() {
    let (_dir, path, mut log) = writer(Rotation::default());
    log.write(Stream::Stdout, b"one\nt", at(1));
    log.write(Stream::Stderr, b"\n", at(2));
    log.write(Stream::Stdout, b"w o\nrest", at(3));
    log.finish(Stream::Stdout, at(4));
    let records = "1970-01-01T00:00:01.000000000Z stdout F one\n1970-01-01T00:00:02.000000000Z stderr F \n\
                   1970-01-01T00:00:03.000000000Z stdout F tw o\n1970-01-01T00:00:04.000000000Z stdout P rest\n";
    assert_eq!(std::fs::read_to_string(&path).unwrap(), records);

    let all = Options::default();
    assert_eq!(text(&path, all).await, "one\n\ntw o\nrest");
    assert_eq!(text(&path, Options { since: Some(at(3)), ..all }).await, "tw o\nrest");
    assert_eq!(text(&path, Options { tail_lines: Some(2), ..all }).await, "tw o\nrest");
    assert_eq!(text(&path, Options { tail_lines: Some(0), ..all }).await, "");
    let errors = Options { stream: Some(Stream::Stderr), timestamps: true, tail_lines: Some(1), ..all };
    assert_eq!(text(&path, errors).await, "1970-01-01T00:00:02.000000000Z \n");
    assert_eq!(tail(&path, 80, 6).await.unwrap(), b"o\nrest");
}

#[tokio::test]
async fn a_tail_has_no_line_that_is_written_while_it_is_read() {
    let (_dir, path, mut log) = writer(Rotation::default());
    log.write(Stream::Stdout, numbers(0..3).as_bytes(), at(0));
    let tail = read(&path, Options { tail_lines: Some(1), ..Options::default() }, None).await.unwrap();
    log.write(Stream::Stdout, numbers(3..5).as_bytes(), at(1));
    let chunks: Vec<_> = tail.try_collect().await.unwrap();
    assert_eq!(chunks.concat(), b"line 2\n");
}

#[tokio::test]
async fn a_long_line_is_split_in_the_file_and_whole_for_the_reader() {
    let (_dir, path, mut log) = writer(Rotation::default());
    let line = "x".repeat(100_000) + "\n";
    log.write(Stream::Stdout, format!("first\n{line}").as_bytes(), at(0));
    assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), 8);
    let options = Options { timestamps: true, tail_lines: Some(1), ..Options::default() };
    assert_eq!(text(&path, options).await, format!("1970-01-01T00:00:00.000000000Z {line}"));
}

#[tokio::test]
async fn rotation_bounds_the_files_and_a_tail_spans_them() {
    let (_dir, path, mut log) = writer(Rotation { max_bytes: 100_000, max_files: 3 });
    for start in (0..20_000).step_by(100) {
        log.write(Stream::Stdout, numbers(start..start + 100).as_bytes(), at(0));
    }
    assert_eq!(rotated(&path).unwrap().len(), 2);
    assert!(size(&path) <= 300_000);
    assert_eq!(
        text(&path, Options { tail_lines: Some(3000), ..Options::default() }).await,
        numbers(17_000..20_000)
    );
    remove(&path).unwrap();
    assert_eq!(read(&path, Options::default(), None).await.err().unwrap().kind(), io::ErrorKind::NotFound);
}

#[tokio::test]
async fn a_follower_gets_every_line_once_while_the_log_rotates() {
    let (_dir, path, mut log) = writer(Rotation { max_bytes: 8000, max_files: 1000 });
    let (finished, end) = tokio::sync::oneshot::channel::<()>();
    let followed = read(&path, Options::default(), Some(end.map(drop).boxed())).await.unwrap();
    let writing = std::thread::spawn(move || {
        for start in (0..10_000).step_by(10) {
            log.write(Stream::Stdout, numbers(start..start + 10).as_bytes(), at(0));
        }
        drop(finished);
    });
    let chunks: Vec<_> = followed.try_collect().await.unwrap();
    writing.join().unwrap();
    assert!(chunks.concat() == numbers(0..10_000).as_bytes());
}

#[tokio::test]
async fn damage_costs_only_the_damaged_records() {
    let (_dir, path, mut log) = writer(Rotation::default());
    log.write(Stream::Stdout, b"before\n", at(0));
    let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
    file.write_all(&[&vec![0; 200_000][..], b"\nnonsense\n"].concat()).unwrap();
    log.write(Stream::Stdout, b"after\n", at(0));
    file.write_all(b"1970-01-01T00:00:00Z stdout F torn").unwrap();
    assert_eq!(text(&path, Options::default()).await, "before\nafter\n");
    assert_eq!(text(&path, Options { tail_lines: Some(2), ..Options::default() }).await, "before\nafter\n");
}
