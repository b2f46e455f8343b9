//! The parameters of a request, from its form and its URL.

use bytes::Bytes;
use http::{Method, Request};
use litek8s_promql::{parse_duration, seconds_to_millis};

use super::Failure;

pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Those of the body come first, as in Go.
    pub(super) fn of(request: &Request<Bytes>) -> Self {
        let form: &[u8] = if request.method() == Method::POST { request.body() } else { &[] };
        let url = request.uri().query().unwrap_or_default().as_bytes();
        Self([form, url].into_iter().flat_map(|text| form_urlencoded::parse(text).into_owned()).collect())
    }

    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// An empty parameter is a missing one.
    pub(super) fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    /// A parameter as `parse` reads it, or else its `default`.
    pub(super) fn parse<T>(
        &self,
        name: &'static str,
        default: Option<T>,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, Failure> {
        let value = self.get(name).map_or(default, parse);
        value.ok_or_else(|| Failure::bad_data(format!("invalid parameter {name:?}: expected {expected}")))
    }

    pub(super) fn time(&self, name: &'static str, default: Option<i64>) -> Result<i64, Failure> {
        self.parse(name, default, "a Unix time or an RFC 3339 time", |text| match text.parse() {
            Ok(seconds) => seconds_to_millis(seconds),
            Err(_) => text.parse().ok().map(jiff::Timestamp::as_millisecond),
        })
    }

    pub(super) fn step(&self) -> Result<i64, Failure> {
        self.parse("step", None, "a positive number of seconds or a duration such as 1m", parse_duration)
    }

    /// The most items of a list. 0 means all.
    pub(super) fn limit(&self) -> Result<usize, Failure> {
        let limit = self.parse("limit", Some(0), "a number", |text| text.parse().ok())?;
        Ok(if limit == 0 { usize::MAX } else { limit })
    }
}
