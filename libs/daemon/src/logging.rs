//! Sets up logging. Callers never pass secrets to it.

use std::io::{self, Write};
use std::str::FromStr;

use tracing_subscriber::EnvFilter;

use crate::console::escape;
use crate::message::readable;

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// One readable line for each event.
    #[default]
    Text,
    /// One JSON object for each event.
    Json,
}

/// Why logging cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The format is unknown.
    #[error("unknown log format {0:?}, expected text or json")]
    Format(String),
    /// The filter is invalid.
    #[error("log filter {0:?} is invalid")]
    Filter(String),
    /// Logging was set up before.
    #[error("logs are set up already")]
    Twice,
}

impl FromStr for LogFormat {
    type Err = LoggingError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            other => Err(LoggingError::Format(other.to_owned())),
        }
    }
}

/// Logs events to standard error. `filter` has the syntax of `RUST_LOG`, for example `info,litek8s_raft=debug`.
pub fn init(format: LogFormat, filter: &str) -> Result<(), LoggingError> {
    // This target logs whole responses of the kernel, which include the private keys of WireGuard interfaces.
    let complete = format!("{filter},netlink_proto::codecs=off");
    let filter = EnvFilter::try_new(complete).map_err(|_| LoggingError::Filter(filter.to_owned()))?;
    // A failed write would be reported to the same closed pipe, which panics.
    let builder = tracing_subscriber::fmt()
        .log_internal_errors(false)
        .with_env_filter(filter)
        .with_writer(move || Readable(format));
    let done = match format {
        LogFormat::Text => builder.with_ansi(false).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).with_current_span(false).try_init(),
    };
    done.map_err(|_| LoggingError::Twice)
}

/// Standard error, for [`readable`] lines. Each event is one write, and stays one line whatever its fields hold.
struct Readable(LogFormat);

impl Readable {
    fn line(&self, event: &str) -> String {
        let event = readable(event.strip_suffix('\n').unwrap_or(event));
        let escaped = match self.0 {
            LogFormat::Text => escape::printable(&event),
            LogFormat::Json => escape::json(&event),
        };
        format!("{escaped}\n")
    }
}

impl Write for Readable {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(self.line(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_of_text() {
        assert_eq!(Readable(LogFormat::Text).line("file=\u{1b}[2J\nINFO a\n"), "file=\\u{1b}[2J\\nINFO a\n");
        assert_eq!(Readable(LogFormat::Json).line("{\"file\":\"\u{9b}\"}\n"), "{\"file\":\"\\u009b\"}\n");
    }

    #[test]
    fn a_format_is_text_or_json() {
        assert_eq!("json".parse::<LogFormat>().unwrap(), LogFormat::Json);
        assert_eq!("text".parse::<LogFormat>().unwrap(), LogFormat::Text);
        assert!("xml".parse::<LogFormat>().is_err());
    }
}
