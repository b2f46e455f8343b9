//! The protocol of the connection that carries streams such as exec and logs between an API server and a node's agent.
//!
//! The agent connects and upgrades `GET /v1-litek8s/nodes/NAME/streams` to [`PROTOCOL`]. From then on the roles are
//! reversed: on this connection the agent is the HTTP/2 server, and the API server is its only client.

pub mod credit;
pub mod frame;
#[cfg(target_os = "linux")]
pub mod wireguard;

/// The protocol to which the connection is upgraded.
pub const PROTOCOL: &str = "litek8s-streams.v1";
/// The most concurrent streams of one node.
pub const MAX_STREAMS: u32 = 256;
/// The HTTP/2 window of a stream without [`credit`]: the most unread bytes under way.
pub const STREAM_WINDOW: u32 = 128 * 1024;
/// The HTTP/2 window of a connection. It has room for all streams, so that a stream that nobody reads does not block
/// the others.
pub const CONNECTION_WINDOW: u32 = MAX_STREAMS * STREAM_WINDOW;
/// The most bytes of data in a frame of HTTP/2. Each frame costs a system call and a wake-up on every hop.
pub const MAX_CHUNK: u32 = 256 * 1024;
/// The bytes that TLS takes for one write on an upgraded connection: a chunk with its heads.
pub const TLS_BUFFER: usize = MAX_CHUNK as usize + 1024;
/// The largest head of a request in bytes. It includes the command line of an exec.
pub const MAX_HEAD: u32 = 256 * 1024;

/// The prefix of the paths that the agent answers itself.
pub const OWN: &str = "/own";

const PREFIX: &str = "/v1-litek8s/nodes/";
const SUFFIX: &str = "/streams";

/// The path to which the agent of `node` connects.
pub fn path(node: &str) -> String {
    format!("{PREFIX}{node}{SUFFIX}")
}

/// The node in such a path.
pub fn node_of(path: &str) -> Option<&str> {
    let node = path.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
    (!node.is_empty() && !node.contains('/')).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_belongs_to_one_node() {
        assert_eq!(node_of(&path("n1.example.org")), Some("n1.example.org"));
        for other in
            ["/v1-litek8s/nodes//streams", "/v1-litek8s/nodes/a/b/streams", "/v1-litek8s/nodes/streams"]
        {
            assert_eq!(node_of(other), None, "{other}");
        }
    }
}
