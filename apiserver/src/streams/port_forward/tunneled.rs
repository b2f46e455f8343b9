//! SPDY in the binary messages of a WebSocket (KEP-4006).
//!
//! tungstenite only reads here, since it would copy all that it writes. A server's frames are not masked, so their data
//! goes to TLS from where it is.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures::TryStreamExt;
use tokio::io::{AsyncRead, AsyncWrite, WriteHalf};
use tokio::sync::Mutex;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::frame::{Frame, FrameHeader};
use tokio_util::io::StreamReader;

use super::super::spdy::Transport;
use super::super::websocket;

/// The client's messages as one stream of bytes, and the other direction.
pub(super) async fn open<T>(connection: T) -> (impl AsyncRead + Send + Unpin, Writer<WriteHalf<T>>)
where
    T: AsyncRead + AsyncWrite + Send + 'static,
{
    let (read, write) = tokio::io::split(connection);
    let write = Arc::new(Mutex::new(write));
    let writer = Writer(write.clone());
    let messages = websocket::over(tokio::io::join(read, tokio::io::sink())).await.map_err(io::Error::other);
    let data = messages.try_filter_map(move |message| Writer(write.clone()).receive(message));
    (StreamReader::new(Box::pin(data)), writer)
}

/// Sends each frame of SPDY as one message.
pub(super) struct Writer<W>(Arc<Mutex<W>>);

impl<W: Transport> Writer<W> {
    /// Answers a control message, and returns the data of a binary one.
    async fn receive(self, message: Message) -> io::Result<Option<Bytes>> {
        let (answer, payload) = match message {
            Message::Binary(data) => return Ok(Some(data)),
            Message::Ping(data) => (Control::Pong, data),
            Message::Close(reason) => (Control::Close, Frame::close(reason).into_payload()),
            Message::Text(_) | Message::Pong(_) | Message::Frame(_) => return Ok(None),
        };
        self.write(OpCode::Control(answer), payload).await.map(|()| None)
    }

    async fn write(&self, opcode: OpCode, payload: impl Buf + Send) -> io::Result<()> {
        let (header, mut head) = (FrameHeader { opcode, ..FrameHeader::default() }, Vec::new());
        header.format(payload.remaining() as u64, &mut head).map_err(io::Error::other)?;
        self.0.lock().await.send(Bytes::from(head).chain(payload)).await
    }
}

impl<W: Transport> Transport for Writer<W> {
    async fn send(&mut self, frame: impl Buf + Send) -> io::Result<()> {
        self.write(OpCode::Data(Data::Binary), frame).await
    }
}
