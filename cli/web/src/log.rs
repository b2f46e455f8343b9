//! Reads the end of a container's log. The API's `limitBytes` would cut off the newest lines, so the lines pass through
//! here one by one, and the oldest are dropped.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use futures::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};
use kube::Client;
use litek8s_doctor::inspect::request;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use crate::reply::{Cause, Failure};

/// The time for all logs of one request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
/// The rest of a longer line is skipped.
pub(crate) const MAX_LINE_KIB: u64 = 256;
const TAIL_LINES: usize = 500;
const TAIL_BYTES: usize = 1 << 20;

/// The log of one run of a container.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Log {
    namespace: String,
    pub(crate) pod: String,
    pub(crate) container: String,
    pub(crate) is_previous: bool,
}

/// The newest lines.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Tail {
    lines: VecDeque<String>,
    has_older: bool,
    #[serde(skip)]
    bytes: usize,
}

impl Log {
    pub(crate) fn new(names: [&str; 3], is_previous: bool) -> Result<Self, Failure> {
        if !names.iter().all(|name| litek8s_command::is_name(name)) {
            return Err(Failure::new(
                Cause::Invalid,
                "the name of the namespace, pod or container is not valid",
            ));
        }
        let [namespace, pod, container] = names.map(str::to_owned);
        Ok(Self { namespace, pod, container, is_previous })
    }

    pub(crate) async fn tail(&self, client: &Client) -> Result<Tail, Failure> {
        let mut tail = Tail::default();
        // One more line shows whether there are older ones.
        let options = format!("tailLines={}", TAIL_LINES + 1);
        let add = |line: &str, is_whole: bool| tail.add(line, is_whole);
        self.read(client, &options, Instant::now() + TIMEOUT, add).await?;
        Ok(tail)
    }

    /// Calls `visit` with each line, and with whether the line is whole.
    pub(crate) async fn read(
        &self,
        client: &Client,
        options: &str,
        deadline: Instant,
        visit: impl FnMut(&str, bool),
    ) -> Result<(), Failure> {
        let Self { namespace, pod, container, is_previous } = self;
        let path = format!(
            "/api/v1/namespaces/{namespace}/pods/{pod}/log?container={container}&previous={is_previous}&{options}"
        );
        let read = async {
            let stream = client.request_stream(http::Request::get(path).body(Vec::new())?).await?;
            anyhow::Ok(each_line(stream, visit).await?)
        };
        let late = |_| {
            Failure::new(Cause::Unavailable, format!("no complete answer within {} s", TIMEOUT.as_secs()))
        };
        Ok(timeout_at(deadline, read).await.map_err(late)?.map_err(request::Failure::from)?)
    }
}

async fn each_line(stream: impl AsyncBufRead, mut visit: impl FnMut(&str, bool)) -> std::io::Result<()> {
    let (mut stream, mut part, mut begins_line) = (pin!(stream), Vec::new(), true);
    while stream.as_mut().take(MAX_LINE_KIB << 10).read_until(b'\n', &mut part).await? > 0 {
        let is_whole =
            part.pop_if(|byte| *byte == b'\n').is_some() || (part.len() as u64) < MAX_LINE_KIB << 10;
        if begins_line {
            visit(&String::from_utf8_lossy(&part), is_whole);
        }
        begins_line = is_whole;
        part.clear();
    }
    Ok(())
}

impl Tail {
    fn add(&mut self, line: &str, is_whole: bool) {
        let line =
            if is_whole { line.to_owned() } else { format!("{line}… (cut after {MAX_LINE_KIB} KiB)") };
        self.bytes += line.len();
        self.lines.push_back(line);
        while (self.lines.len() > TAIL_LINES || self.bytes > TAIL_BYTES)
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
            self.has_older = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn tail_of(text: &str) -> Tail {
        let mut tail = Tail::default();
        each_line(text.as_bytes(), |line, is_whole| tail.add(line, is_whole)).await.unwrap();
        tail
    }

    #[tokio::test]
    async fn every_limit_keeps_the_newest_line() {
        for (width, count, has_older) in
            [(1, 499, false), (1, 500, true), (9000, 400, true), (3 << 20, 1, false)]
        {
            let tail = tail_of(&(format!("{}\n", "x".repeat(width)).repeat(count) + "last")).await;
            assert_eq!((tail.lines.back().unwrap().as_str(), tail.has_older), ("last", has_older), "{width}");
            assert!(tail.bytes <= TAIL_BYTES && tail.lines.len() <= count + 1);
            assert_eq!(tail.lines[0].ends_with("KiB)"), width > 9000);
        }
    }

    #[test]
    fn the_browser_chooses_no_path_and_no_parameter_of_the_cluster() {
        for names in
            [["a", "../secrets/b?", "c"], ["..", "b", "c"], ["", "b", ""], ["a", "b", "c&follow=true"]]
        {
            assert_eq!(Log::new(names, false).unwrap_err().cause, Cause::Invalid, "{names:?}");
        }
    }
}
