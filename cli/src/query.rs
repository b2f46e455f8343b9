//! `litek8s query`: asks a server's query API with the user's own rights, and prints a table, a plot or the JSON.

mod client;
mod plot;
mod result;
mod table;
mod unit;

use std::io::IsTerminal;

use futures::future::BoxFuture;
use litek8s_command::ClientArgs;
use litek8s_command::output::{Format, Output, print_json, print_styled, printable};
use litek8s_daemon::errln;
use litek8s_monitoring::INTERVAL;
use litek8s_promql::parse_duration;

use client::Client;
use plot::Terminal;
use result::QueryResult;
use unit::Unit;

/// The most steps of a range without `--step`.
const DEFAULT_STEPS: i64 = 240;

/// Flags of `litek8s query`.
#[derive(Debug, Clone, clap::Args)]
pub struct Command {
    /// The query, such as 'rate(node_cpu_usage_seconds_total[1m])'
    #[arg(value_name = "PROMQL")]
    query: String,
    /// Plot a time range of this length, such as 30m, instead of showing a single point in time
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    range: Option<i64>,
    /// The time between two points of the range; by default 15s, and more for ranges over an hour
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "range")]
    step: Option<i64>,
    /// The time to query, or the end of the range, as Unix time or RFC 3339; now by default
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: Output,
}

fn duration(text: &str) -> Result<i64, &'static str> {
    parse_duration(text).ok_or("expected a duration such as 90s, 30m or 1h30m")
}

impl Command {
    /// Runs the command.
    ///
    /// # Errors
    /// When no server answers, or the server refuses the user or the query.
    pub fn run(self) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let answer = self.ask(&Client::new(&self.client).await?).await?;
            if self.output.format == Format::Json {
                return Ok(print_json(&answer)?);
            }
            for warning in answer["warnings"].as_array().into_iter().flatten() {
                errln!("warning: {}", warning.as_str().unwrap_or_default());
            }
            let terminal = terminal(&self.query);
            let text = match QueryResult::of(&answer)? {
                QueryResult::Scalar(value) | QueryResult::String(value) => {
                    format!("{}\n", printable(&value.1))
                }
                QueryResult::Vector(all) if !all.is_empty() => table::vector(&all, terminal.unit),
                QueryResult::Matrix(all) if !all.is_empty() => plot::render(&all, terminal),
                QueryResult::Vector(_) | QueryResult::Matrix(_) => {
                    errln!(
                        "No series match. `litek8s query 'count by (__name__) ({{job!=\"\"}})'` lists all metrics."
                    );
                    String::new()
                }
            };
            Ok(print_styled(&text)?)
        })
    }

    async fn ask(&self, client: &Client) -> anyhow::Result<serde_json::Value> {
        let time = self.time.as_deref().unwrap_or_default();
        let Some(range) = self.range else {
            return client.get("query", &[("query", self.query.as_str()), ("time", time)]).await;
        };
        // The samples have the server's times, and this machine's clock may differ.
        let QueryResult::Scalar(end) =
            QueryResult::of(&client.get("query", &[("query", "0"), ("time", time)]).await?)?
        else {
            anyhow::bail!("the server did not report its current time")
        };
        let step = self.step.unwrap_or_else(|| ((range - 1) / (DEFAULT_STEPS * INTERVAL) + 1) * INTERVAL);
        // Whole steps before the end, so that the last point is the newest.
        let start = end.0 - (range - range % step) as f64 / 1000.0;
        let [start, end, step] = [start, end.0, step as f64 / 1000.0].map(|seconds| format!("{seconds:.3}"));
        let parameters = [("query", &self.query), ("start", &start), ("end", &end), ("step", &step)];
        client.get("query_range", &parameters.map(|(name, value)| (name, value.as_str()))).await
    }
}

fn terminal(query: &str) -> Terminal {
    let stdout = std::io::stdout();
    Terminal {
        columns: litek8s_daemon::platform::terminal_columns().map_or(100, |columns| columns.clamp(40, 200)),
        // Scripts get plain numbers.
        unit: Unit::of(query).filter(|_| stdout.is_terminal()),
        colour: stdout.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()),
    }
}
