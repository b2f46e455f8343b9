//! Reads a node's answer to a request of [`litek8s_protocol::backup::files`].

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use litek8s_daemon::message::readable;
use litek8s_protocol::backup::files::{self, Event, Request, Summary};
use tokio::time::timeout;

use crate::agent;

/// A node says something every second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// The longest line or piece of data. A line may name 20,000 paths.
const MAX_EVENT: usize = 128 << 20;

pub(crate) struct Answer {
    node: String,
    body: Body,
    buffer: Vec<u8>,
    /// The content of the last [`Event::Data`].
    pub(crate) data: Vec<u8>,
    /// Filled in at the end.
    pub(crate) summary: Summary,
}

impl Answer {
    pub(crate) async fn of(client: &Client, node: &str, request: &Request) -> Result<Self> {
        let (path, json) = (files::PATH.trim_start_matches('/'), serde_json::to_vec(request)?);
        let body = agent::post(client, node, path, &[], json.into()).await;
        let body = body.with_context(|| format!("failed to reach {node}"))?;
        Ok(Self {
            node: node.to_owned(),
            body,
            buffer: Vec::new(),
            data: Vec::new(),
            summary: Summary::default(),
        })
    }

    /// `None` once the node has said that it is done. The node's own failure is a [`litek8s_protocol::backup::Failure`].
    pub(crate) async fn next(&mut self) -> Result<Option<Event>> {
        let mut searched = 0;
        let end = loop {
            match self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                Some(offset) => break searched + offset,
                None => searched = self.buffer.len(),
            }
            self.receive().await?;
        };
        let event = serde_json::from_slice(self.buffer.drain(..=end).as_slice());
        let event = event.with_context(|| format!("failed to parse the answer of {}", self.node))?;
        if let Event::Data(length) = event {
            while self.buffer.len() < length {
                self.receive().await?;
            }
            self.data = self.buffer.drain(..length).collect();
        } else if let Event::Done(summary) = event {
            self.summary = summary;
            return Ok(None);
        } else if let Event::Failed(mut failure) = event {
            failure.message = readable(&failure.message).into_owned();
            return Err(failure.into());
        }
        Ok(Some(event))
    }

    async fn receive(&mut self) -> Result<()> {
        let broken = |cause: &dyn std::fmt::Display| {
            anyhow!("the connection to {} broke ({cause}): run this again", self.node)
        };
        let frame = match timeout(SILENCE_TIMEOUT, self.body.frame()).await {
            Ok(Some(Ok(frame))) => frame,
            Ok(Some(Err(error))) => return Err(broken(&error)),
            Ok(None) => return Err(broken(&"it was closed")),
            Err(_) => return Err(broken(&"no answer")),
        };
        self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
        ensure!(self.buffer.len() <= MAX_EVENT, "the answer of {} is too long", self.node);
        Ok(())
    }
}
