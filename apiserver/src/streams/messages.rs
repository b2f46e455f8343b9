//! Watches and logs over WebSocket, for browsers, which cannot stream otherwise: one message for each event, or for
//! each piece of a log.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::Message;

use super::{Open, websocket};
use crate::api::Api;
use crate::request::RequestContext;
use crate::response::{Body, Response, failure};

/// The supported subprotocols; the empty one stands for a client that offers none.
const PROTOCOLS: [&str; 3] = ["binary.k8s.io", "base64.binary.k8s.io", ""];
/// How long a client may take to close the connection after the last message.
const GOODBYE: Duration = Duration::from_secs(5);

/// A client that asks for its response as WebSocket messages.
pub(crate) struct Messages {
    ctx: RequestContext,
    headers: HeaderMap,
    upgrade: OnUpgrade,
}

impl Messages {
    /// Returns such a client if the request is a watch or log with a WebSocket upgrade.
    pub(crate) fn asked_for<B>(ctx: &RequestContext, request: &mut Request<B>) -> Option<Self> {
        if !(ctx.info.is_long_running() && websocket::asked_for(request.headers())) {
            return None;
        }
        let upgrade = hyper::upgrade::on(&mut *request);
        Some(Self { ctx: ctx.clone(), headers: request.headers().clone(), upgrade })
    }

    /// Sends `answer` as messages. Errors, and watches in another media type than JSON, are returned unchanged.
    pub(crate) fn tell(self, api: &Arc<Api>, answer: Response) -> Response {
        if answer.status() != StatusCode::OK {
            return answer;
        }
        let json = answer.headers().get(CONTENT_TYPE).is_some_and(|media| media == "application/json");
        let watches = self.ctx.info.verb == "watch";
        if watches && !json {
            return answer;
        }
        let handshake = match websocket::handshake(&self.headers, &PROTOCOLS) {
            Ok(handshake) => handshake,
            Err(status) => return failure(&status),
        };
        let mut response = handshake.response();
        let open = Open::new(api, &self.ctx, &self.headers, &mut response);
        let end = api.shutdown.clone();
        let framing = match handshake.protocol {
            _ if watches => Framing::Lines,
            "base64.binary.k8s.io" => Framing::Base64,
            _ => Framing::Binary,
        };
        let (upgrade, body) = (self.upgrade, answer.into_body());
        api.streams.tasks.spawn(async move {
            let _open = open;
            tokio::select! {
                () = end.cancelled() => {}
                told = told(upgrade, body, framing) => if let Err(error) = told {
                    tracing::debug!(%error, "a watch or log ended before its client was told all of it");
                },
            }
        });
        response
    }
}

/// The content of a message.
#[derive(Clone, Copy)]
enum Framing {
    /// One line of text: an event of a watch.
    Lines,
    /// Binary data.
    Binary,
    /// Binary data as base64 text.
    Base64,
}

impl Framing {
    /// The messages for a chunk of the response. For a watch, chunks end at the end of a line.
    fn messages(self, data: &Bytes) -> Vec<Message> {
        match self {
            Self::Binary => vec![Message::Binary(data.clone())],
            Self::Base64 => vec![Message::text(BASE64_STANDARD.encode(data))],
            Self::Lines => {
                let lines = data.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
                lines.map(|line| Message::text(String::from_utf8_lossy(line).into_owned())).collect()
            }
        }
    }
}

/// Sends the response as messages, until it ends or the client disconnects.
async fn told(upgrade: OnUpgrade, mut answer: Body, framing: Framing) -> anyhow::Result<()> {
    let (mut sink, mut heard) = websocket::open(upgrade.await?).await.split();
    // The client's messages have no meaning, but reading them answers pings and detects the end of the connection.
    let gone = async { while let Some(Ok(_)) = heard.next().await {} };
    tokio::pin!(gone);
    let telling = async {
        while let Some(frame) = answer.frame().await {
            let Ok(data) = frame.map_err(std::io::Error::other)?.into_data() else { continue };
            for message in framing.messages(&data) {
                sink.feed(message).await?;
            }
            sink.flush().await?;
        }
        sink.send(websocket::goodbye()).await?;
        anyhow::Ok(())
    };
    tokio::select! {
        () = &mut gone => return Ok(()),
        told = telling => told?,
    }
    // Wait for the client's close frame: closing the connection earlier could discard data that it has not received
    // yet.
    let _ = tokio::time::timeout(GOODBYE, gone).await;
    Ok(())
}
