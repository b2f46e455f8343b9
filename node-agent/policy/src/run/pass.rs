//! One pass over both tables: compiles them from their inputs, and writes the difference. It blocks.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use litek8s_crds::policy::NodeRules;
use litek8s_kernel::KernelError;
use tokio::sync::watch;

use crate::attachment::{Attachment, ports};
use crate::book::Snapshot;
use crate::compile::{Compiler, DropSites};
use crate::dataplane::Dataplane;
use crate::domains;
use crate::gate::Attachments;
use crate::orphans::{Unlisted, with_orphans};
use crate::view::View;

/// All that the tables follow from, beside the lookups of pods.
#[derive(Clone, Default)]
pub(super) struct Inputs {
    pub(super) rules: Option<Arc<NodeRules>>,
    /// The [`revision`](crate::checkpoint::revision) of the rules.
    pub(super) revision: u32,
    pub(super) orphans: Vec<Unlisted>,
    pub(super) is_listed: bool,
    pub(super) attachments: Attachments,
    /// The addresses of this node's gateway pods; `None` until they are listed.
    pub(super) gateways: Option<BTreeSet<IpAddr>>,
    /// The same as an earlier agent has saved them.
    pub(super) saved_gateways: BTreeSet<IpAddr>,
    /// Whether the table is one that an earlier agent left, and may be newer than the saved rules. It is not written
    /// until the rules are listed or it has to change.
    pub(super) is_adopted: bool,
    /// Whether another program has changed a table since the last pass.
    pub(super) is_touched: bool,
    pub(super) logs: bool,
}

/// What a pass did. Each `bool` says whether the table changed.
pub(super) struct Outcome {
    pub(super) guarded: Result<bool, KernelError>,
    pub(super) written: Result<bool, KernelError>,
    pub(super) sites: DropSites,
}

pub(super) fn reconcile(
    dataplane: &mut Dataplane,
    compiler: &mut Compiler,
    inputs: &Inputs,
    book: &Snapshot,
    views: &watch::Sender<Arc<View>>,
) -> Outcome {
    if inputs.is_touched {
        dataplane.invalidate();
    }
    let guarded = guard_ports(dataplane, inputs);
    let Some(rules) = &inputs.rules else {
        return Outcome { guarded, written: Ok(false), sites: DropSites::new() };
    };
    let view = Arc::new(View::new(with_orphans(rules.clone(), &inputs.orphans), &inputs.attachments));
    let mut ruleset = compiler.compile(&view, inputs.logs);
    if let Some(table) = &mut ruleset.table {
        domains::fill(table, &view, book);
    }
    views.send_replace(view);
    let table = ruleset.table.map(|table| table.with_revision(inputs.revision));
    let written = if inputs.is_adopted { Ok(false) } else { dataplane.write(table) };
    Outcome { guarded, written, sites: ruleset.sites }
}

/// Until the gateways are listed, the routers stay those that the kernel or the checkpoint has.
fn guard_ports(dataplane: &mut Dataplane, inputs: &Inputs) -> Result<bool, KernelError> {
    let former = if inputs.gateways.is_none() { dataplane.guard.routers()? } else { Vec::new() };
    let gateways = inputs.gateways.as_ref().unwrap_or(&inputs.saved_gateways);
    let is_router = |pod: &Attachment| {
        former.contains(&pod.link) || pod.addresses.iter().any(|address| gateways.contains(address))
    };
    Ok(!dataplane.guard.guard(&ports(&inputs.attachments, is_router))?.is_empty())
}
