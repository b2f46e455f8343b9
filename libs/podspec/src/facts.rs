//! What a node has observed about one of its pods, for `litek8s doctor`.
//!
//! It is the answer to `GET …/pods/NAME/log?facts=true`, and so needs the permission to read the pod's logs. It has names,
//! paths and ports, and never the content of a Secret.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The parameter of `pods/log` that asks for the facts instead of a log.
pub const PARAMETER: &str = "facts";
/// The agent's path, which `/NAMESPACE/POD` follows.
pub const AGENT_PATH: &str = "podFacts";

/// The facts about a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodFacts {
    /// The TCP addresses on which the pod listens. `None` if no container runs, or the pod uses the host's network.
    pub listeners: Option<Vec<SocketAddr>>,
    /// The same at the moment when the node last stopped one of the containers, as it does after failed probes.
    pub listeners_when_stopped: Option<Vec<SocketAddr>>,
    /// By the name of the container.
    pub containers: BTreeMap<String, ContainerFacts>,
}

/// The facts about the latest run of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContainerFacts {
    /// The first word of its command, without variables expanded. Empty if the agent has not seen the container start.
    pub program: String,
    /// Why it cannot start, if its image and mounts show that.
    pub fault: Option<StartFault>,
    /// The programs of its `exec` probes that are in neither its image nor its volumes.
    pub missing_probe_programs: Vec<String>,
    /// The image's files and directories that a ConfigMap or Secret volume hides, at most 64.
    pub hidden_paths: Vec<String>,
    /// The objects that have changed since the container read them, such as `ConfigMap settings`.
    pub outdated: Vec<String>,
}

/// Why a container cannot start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub enum StartFault {
    /// The program is in neither the image nor a volume.
    Missing,
    /// The image has the program, and a volume is mounted over it.
    Hidden {
        /// The volume's `mountPath`.
        mount: String,
    },
    /// The program has no permission to execute it.
    NotExecutable {
        /// The `mountPath` of the volume that has it; `None` if it is in the image.
        mount: Option<String>,
    },
    /// The program is built for another processor than the node's.
    OtherArchitecture,
    /// The interpreter of a script, or the dynamic loader of a binary, does not exist.
    MissingInterpreter {
        /// Its path; `None` if it was read from a file that may be secret.
        path: Option<String>,
    },
    /// The `#!` line of a script ends with a carriage return.
    WindowsLineEndings,
    /// The program is a text without a `#!` line.
    NoShebang,
    /// A directory is mounted where the image has a file.
    DirectoryOverFile {
        /// The volume's `mountPath`.
        mount: String,
    },
    /// A file is mounted where the image has a directory.
    FileOverDirectory {
        /// The volume's `mountPath`.
        mount: String,
    },
    /// A fault that only a later release knows.
    #[serde(other)]
    Other,
}
