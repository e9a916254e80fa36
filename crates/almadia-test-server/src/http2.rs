//! Sends raw HTTP/2 frames, to test behavior that client libraries do not allow.

use bytes::Bytes;
use prost::Message;
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Frame type that carries a header block.
pub const HEADERS: u8 = 1;
/// Frame type that carries part of a body.
pub const DATA: u8 = 0;
/// Frame type that cancels a stream.
pub const RST_STREAM: u8 = 3;
/// Frame type that sets connection parameters.
pub const SETTINGS: u8 = 4;
/// Frame type that checks whether the peer responds.
pub const PING: u8 = 6;
/// Frame type that starts closing the connection.
pub const GO_AWAY: u8 = 7;
/// Frame type that enlarges a flow-control window.
pub const WINDOW_UPDATE: u8 = 8;
/// Flag of the sender's last frame on a stream.
pub const END_STREAM: u8 = 1;
/// Flag that acknowledges a SETTINGS or PING frame.
pub const ACK: u8 = 1;
/// Flag of the last frame of a header block.
pub const END_HEADERS: u8 = 4;
/// The maximum size of a flow-control window.
pub const WINDOW_MAX: u32 = 0x7fff_ffff;

/// Encodes a frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

fn spell(block: &mut Vec<u8>, text: &[u8]) {
    block.push(u8::try_from(text.len()).expect("short"));
    block.extend(text);
}

/// Encodes an uncompressed POST header block, using HPACK static table names where possible and literals otherwise.
pub fn post_block(path: &str, authority: &[u8]) -> Vec<u8> {
    // :method POST, :scheme http, then :path and :authority.
    let mut block = vec![0x83, 0x86, 0x04];
    spell(&mut block, path.as_bytes());
    block.push(0x01);
    spell(&mut block, authority);
    block
}

/// Encodes the header block of a POST with a content type.
pub fn content_block(path: &str, authority: &[u8], content_type: &[u8]) -> Vec<u8> {
    let mut block = post_block(path, authority);
    block.extend([0x0f, 0x10]);
    spell(&mut block, content_type);
    block
}

/// Returns the header block of a gRPC call.
pub fn header_block(path: &str, authority: &[u8], more: &[(&str, &[u8])]) -> Vec<u8> {
    let mut block = content_block(path, authority, b"application/grpc");
    for (name, value) in [("te", &b"trailers"[..])].iter().chain(more) {
        block.push(0x00);
        spell(&mut block, name.as_bytes());
        spell(&mut block, value);
    }
    block
}

/// Encodes the client's connection preface with these settings.
pub fn preface(settings: &[u8]) -> Vec<u8> {
    let settings = frame(SETTINGS, 0, 0, settings);
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &settings[..]].concat()
}

/// Encodes the setting for the initial window of each stream.
pub fn initial_window(bytes: u32) -> Vec<u8> {
    [&[0, 4], &bytes.to_be_bytes()[..]].concat()
}

/// Returns the connection preface, with the maximum window sizes.
pub fn greeting() -> Vec<u8> {
    let mut bytes = preface(&initial_window(WINDOW_MAX));
    bytes.extend(frame(WINDOW_UPDATE, 0, 0, &(WINDOW_MAX - 65_535).to_be_bytes()));
    bytes
}

/// Encodes a message with gRPC's length prefix.
pub fn payload(message: &impl Message) -> Vec<u8> {
    packed(0, &message.encode_to_vec())
}

/// Adds gRPC's length prefix with this compression flag.
pub fn packed(flag: u8, bytes: &[u8]) -> Vec<u8> {
    let mut payload = vec![flag];
    payload.extend(u32::try_from(bytes.len()).expect("short").to_be_bytes());
    payload.extend(bytes);
    payload
}

/// Returns a complete request with one message.
pub fn request(stream: u32, block: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut bytes = frame(HEADERS, END_HEADERS, stream, block);
    // Frames of the size that every peer accepts.
    let mut chunks = payload.chunks(16 * 1024).peekable();
    while let Some(chunk) = chunks.next() {
        let flags = if chunks.peek().is_none() { END_STREAM } else { 0 };
        bytes.extend(frame(DATA, flags, stream, chunk));
    }
    bytes
}

/// A received frame.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "RFC 9113, section 4.1, defines the fields")]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: Bytes,
}

/// Returns the next frame; `None` when the server has closed the connection.
pub async fn hear(connection: &mut (impl AsyncRead + Unpin)) -> Option<Frame> {
    let mut head = [0; 9];
    connection.read_exact(&mut head).await.ok()?;
    let len = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
    let mut payload = vec![0; len];
    connection.read_exact(&mut payload).await.ok()?;
    Some(Frame {
        kind: head[3],
        flags: head[4],
        stream: u32::from_be_bytes([head[5], head[6], head[7], head[8]]),
        payload: payload.into(),
    })
}

/// A connection that sends exactly the given bytes.
pub struct RawHttp2Connection(pub TcpStream);

impl RawHttp2Connection {
    /// Connects without sending anything.
    pub async fn silent(address: SocketAddr) -> Self {
        Self(TcpStream::connect(address).await.expect("the server listens"))
    }

    /// Connects and sends the preface.
    pub async fn open(address: SocketAddr) -> Self {
        let mut wire = Self::silent(address).await;
        wire.say(&greeting()).await;
        wire
    }

    /// Connects and sends a preface with a very small stream window.
    pub async fn narrow(address: SocketAddr) -> Self {
        let mut wire = Self::open(address).await;
        wire.say(&frame(SETTINGS, 0, 0, &initial_window(1000))).await;
        wire
    }

    /// Connects, sends the preface, and waits for the server to open its window.
    pub async fn settled(address: SocketAddr) -> Self {
        let mut wire = Self::open(address).await;
        wire.hear_kind(SETTINGS).await.expect("the server greets");
        wire.say(&frame(SETTINGS, ACK, 0, &[])).await;
        wire.hear_kind(WINDOW_UPDATE)
            .await
            .expect("the server opens its window");
        wire.say(&frame(PING, 0, 0, &[0; 8])).await;
        wire.hear_kind(PING)
            .await
            .expect("what came before has been heard");
        wire
    }

    /// Sends these bytes; ignores an error after the server has closed the connection.
    pub async fn say(&mut self, bytes: &[u8]) {
        let _ = self.0.write_all(bytes).await;
    }

    /// Returns the next frame; `None` when the server has closed the connection.
    pub async fn hear(&mut self) -> Option<Frame> {
        hear(&mut self.0).await
    }

    /// Returns the next frame of this kind.
    pub async fn hear_kind(&mut self, kind: u8) -> Option<Frame> {
        loop {
            let frame = self.hear().await?;
            if frame.kind == kind {
                return Some(frame);
            }
        }
    }

    /// Waits until the server closes the connection.
    pub async fn hear_end(&mut self) {
        while self.hear().await.is_some() {}
    }
}
