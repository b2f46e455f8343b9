//! The writer and the reader together, on real files.

use std::io::Write;
use std::os::unix::fs::FileExt;

use futures::{FutureExt, TryStreamExt};

use super::*;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn writer(rotation: Rotation) -> (tempfile::TempDir, PathBuf, LogWriter) {
    // Before Linux 6.6, a tmpfs has no extended attributes.
    let dir = tempfile::tempdir_in("/var/tmp").unwrap();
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
async fn since_reads_no_old_part_of_any_file() {
    let (_dir, path, mut log) = writer(Rotation { max_bytes: 300_000, max_files: 5 });
    for second in 0..200 {
        log.write(Stream::Stdout, numbers(second * 100..second * 100 + 100).as_bytes(), at(second.into()));
    }
    // A reader that looked at the first record of a file would now select it.
    for file in rotated(&path).unwrap().into_iter().map(|(_, file)| file).chain([path.clone()]) {
        if file.metadata().unwrap().len() > 200_000 {
            std::fs::File::options().write(true).open(file).unwrap().write_all_at(b"2", 0).unwrap();
        }
    }
    assert_eq!(text(&path, Options::default()).await.lines().count(), 20_000);
    let since = Options { since: Some(at(190)), ..Options::default() };
    assert_eq!(text(&path, since).await, numbers(19_000..20_000));
    assert_eq!(text(&path, Options { tail_lines: Some(5), ..since }).await, numbers(19_995..20_000));
    assert_eq!(text(&path, Options { tail_lines: Some(9000), ..since }).await, numbers(19_000..20_000));
}

#[tokio::test]
async fn since_selects_by_the_time_of_each_record_whatever_the_clock_has_done() {
    let clocks: [fn(i64) -> i64; 4] = [
        |step| step,
        |step| if step == 7 { 1000 } else { step },
        |step| if step < 25 { step } else { step - 20 },
        |step| 40 - step,
    ];
    for (number, clock) in clocks.into_iter().enumerate() {
        let rotation = Rotation { max_bytes: 500_000, max_files: 9 };
        let (_dir, path, mut log) = writer(rotation);
        // Each line takes two records, and quotes older ones.
        let line = |step| format!("{step} {}\n", "1960-01-01T00:00:00Z stdout F ".repeat(1000));
        for step in 0..40 {
            if step == 25 {
                log = LogWriter::open(&path, rotation).unwrap();
            }
            log.write(Stream::Stdout, line(step).as_bytes(), at(clock(step)));
            if step == 9 {
                let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
                file.write_all(&[&vec![0; 150_000][..], b"\nnow stdout F damaged\n"].concat()).unwrap();
            }
        }
        for since in [0, 3, 8, 12, 19, 24, 39, 41] {
            let expected: String = (0..40).filter(|step| clock(*step) >= since).map(line).collect();
            let found = text(&path, Options { since: Some(at(since)), ..Options::default() }).await;
            assert!(found == expected, "clock {number}, since {since}");
        }
    }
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
