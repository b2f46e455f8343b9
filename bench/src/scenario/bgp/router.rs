//! The routers of the BGP benchmark, with graceful restart and otherwise their defaults.

use anyhow::Context;
use litek8s_lab::{Lab, Member};

use super::{Counterpart, NODES, ROUTER};
use crate::scenario::objects;

const PAGE: &str = "docs/networking/bgp.md";

/// A program that routes to the nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Router {
    Bird,
    Gobgp,
}

impl Router {
    /// Its name for `scripts/router.sh`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Bird => "bird",
            Self::Gobgp => "gobgp",
        }
    }

    pub(super) fn start(self, lab: &Lab, has_restarted: bool) -> anyhow::Result<Counterpart> {
        let mut command = lab.command(&Member::Outside, "scripts/router.sh")?;
        command.arg(self.name()).arg(self.configuration()?).args(has_restarted.then_some("restarted"));
        Ok(Counterpart(command.spawn()?))
    }

    fn configuration(self) -> anyhow::Result<String> {
        match self {
            Self::Bird => {
                let page = std::fs::read_to_string(PAGE).context(PAGE)?;
                let block = page.split("```").find_map(|block| block.strip_prefix("bird\n"));
                Ok(block.context("the page has no configuration for BIRD")?.to_owned())
            }
            Self::Gobgp => {
                let neighbours = (1..=NODES).map(|number| {
                    format!(
                        r#"[[neighbors]]
                        config = {{ neighbor-address = "192.0.2.{number}", peer-as = 64513 }}
                        graceful-restart.config.enabled = true
                        [[neighbors.afi-safis]]
                        config.afi-safi-name = "ipv4-unicast"
                        mp-graceful-restart.config.enabled = true"#
                    )
                });
                let neighbours = neighbours.collect::<Vec<_>>().join("\n");
                Ok(format!("[global.config]\nas = 64512\nrouter-id = \"{ROUTER}\"\n{neighbours}"))
            }
        }
    }
}

/// Waits until the router has answered all nodes. A BgpPeer's status may still be that from before a restart.
pub(super) async fn await_sessions(lab: &Lab) -> anyhow::Result<()> {
    objects::until("all sessions", async || {
        tokio::time::sleep(super::PAUSE / 4).await;
        let sockets = lab
            .command(&Member::Outside, "ss")?
            .args(["-Htni", "state", "established", "sport = :179"])
            .output()?;
        Ok(String::from_utf8_lossy(&sockets.stdout).matches("bytes_sent:").count() == usize::from(NODES))
    })
    .await
}
