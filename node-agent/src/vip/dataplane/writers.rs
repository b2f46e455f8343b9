//! Writes the [`Step`]s of a plan, or lists what writing them would change.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::Context;
use futures::future::select_all;
use litek8s_kernel::{
    ArpFilter, COEXISTENCE_PROTOCOL, DRAIN_PROTOCOL, Kernel, KernelError, ManagedTable, Netns, PolicyRouting,
    Routing,
};
use litek8s_plan::{Observed, PORTS_TABLE};

use crate::vip::node_plan::{Protocol, Stage, Step, TableId};
use crate::vip::{coexistence, handover};

/// One writer for each table and routing protocol of a plan's stages.
pub(crate) struct Writers {
    /// In the order of [`TableId`], each with its name.
    tables: [(TableId, &'static str, ManagedTable); 4],
    /// In the order of [`Protocol`], each with whether the kernel may have rules or routes of it.
    protocols: [(PolicyRouting, bool); 2],
    may_have_dummy_addresses: bool,
    /// What the kernel is known to have of the steps that would otherwise read a rule or a route of every VIP.
    valid_marks: Option<BTreeSet<String>>,
    coexistence: Option<Routing>,
    /// The addresses that the ARP filter hid when it was opened.
    pub(crate) inherited_hidden: BTreeSet<IpAddr>,
}

impl Writers {
    pub(crate) fn open(namespace: &Netns) -> Result<Self, KernelError> {
        let table = |id, name| ManagedTable::open(namespace, name).map(|table| (id, name, table));
        // No route leads into a VXLAN link.
        let protocol = |number| PolicyRouting::open(namespace, number, "").map(|routing| (routing, true));
        let mut arp_filter = ArpFilter::open(namespace, coexistence::TABLE)?;
        Ok(Self {
            inherited_hidden: arp_filter.hidden().unwrap_or_default(),
            tables: [
                table(TableId::Ports, PORTS_TABLE)?,
                table(TableId::Handover, handover::TABLE)?,
                table(TableId::Coexistence, coexistence::TABLE)?,
                (TableId::ArpFilter, coexistence::TABLE, arp_filter.into()),
            ],
            protocols: [protocol(DRAIN_PROTOCOL)?, protocol(COEXISTENCE_PROTOCOL)?],
            may_have_dummy_addresses: true,
            valid_marks: None,
            coexistence: None,
        })
    }

    pub(crate) fn table(&self, id: TableId) -> &ManagedTable {
        &self.tables[id as usize].2
    }

    /// The writer of the routes that each VIP has besides those of its plan.
    pub(super) fn coexistence_routing(&self) -> &PolicyRouting {
        &self.protocols[Protocol::Coexistence as usize].0
    }

    /// Makes the next write compare all rules and routes with the kernel.
    pub(super) fn invalidate(&mut self) {
        (self.valid_marks, self.coexistence) = (None, None);
    }

    /// Returns when another program has changed a table. The next write repairs it. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> TableId {
        let changes = self.tables.iter_mut().map(|(id, _, table)| {
            Box::pin(async move {
                table.changed().await;
                *id
            })
        });
        select_all(changes).await.0
    }

    /// Writes all steps, also after a failure, and returns the first error.
    pub(crate) async fn write(
        &mut self,
        stage: &Stage,
        kernel: &Kernel,
        observed: &mut Observed,
    ) -> anyhow::Result<()> {
        let mut result = Ok(());
        for step in &stage.steps {
            result = result.and(self.write_step(step, kernel, observed).await);
        }
        result
    }

    /// Writes a stage that has shrunk. It stops at a failure, because marks that remain still need their routes.
    pub(crate) async fn write_in_reverse(
        &mut self,
        stage: &Stage,
        kernel: &Kernel,
        observed: &mut Observed,
    ) -> anyhow::Result<()> {
        for step in stage.steps.iter().rev() {
            self.write_step(step, kernel, observed).await?;
        }
        Ok(())
    }

    /// What writing a stage would change, in the syntax of `sysctl`, `ip` and `nft`. Dummy addresses are not compared.
    pub(crate) async fn pending(
        &self,
        stage: &Stage,
        observed: &Observed,
    ) -> Result<Vec<String>, KernelError> {
        let mut changes = Vec::new();
        for step in &stage.steps {
            changes.extend(match step {
                Step::SrcValidMark(links) => {
                    let unset = observed
                        .interfaces
                        .iter()
                        .filter(|(name, link)| links.contains(*name) && !link.src_valid_mark);
                    unset.map(|(name, _)| format!("sysctl net.ipv4.conf.{name}.src_valid_mark=1")).collect()
                }
                Step::DummyAddresses(_) => Vec::new(),
                Step::Routing(protocol, routing) => {
                    self.protocols[*protocol as usize].0.pending(routing).await?
                }
                Step::Table(id, table) => self.table(*id).pending(table.clone()).await?,
            });
        }
        Ok(changes)
    }

    /// Rules, routes and dummy addresses are compared with the kernel, unless they are known, or there neither are nor
    /// were any.
    async fn write_step(
        &mut self,
        step: &Step,
        kernel: &Kernel,
        observed: &mut Observed,
    ) -> anyhow::Result<()> {
        match step {
            Step::SrcValidMark(links) => {
                if self.valid_marks.take().as_ref() != Some(links) {
                    kernel.sync_src_valid_mark(links, observed).await?;
                }
                self.valid_marks = Some(links.clone());
            }
            Step::DummyAddresses(interfaces) => {
                if self.may_have_dummy_addresses || !interfaces.is_empty() {
                    self.may_have_dummy_addresses = true;
                    self.protocols[Protocol::Handover as usize].0.sync_dummy_addresses(interfaces).await?;
                    self.may_have_dummy_addresses = !interfaces.is_empty();
                }
            }
            Step::Routing(protocol, desired) => {
                let (routing, may_have_routes) = &mut self.protocols[*protocol as usize];
                let is_needed = *desired != Routing::default();
                if *may_have_routes || is_needed {
                    *may_have_routes = true;
                    let is_remembered = matches!(protocol, Protocol::Coexistence);
                    let is_extended = match self.coexistence.take_if(|_| is_remembered) {
                        Some(before) => routing.extend(&before, desired).await,
                        None => false,
                    };
                    if !is_extended {
                        routing.sync(desired).await?;
                    }
                    if is_remembered {
                        self.coexistence = Some(desired.clone());
                    }
                    *may_have_routes = is_needed;
                }
            }
            Step::Table(id, desired) => {
                let (_, name, table) = &mut self.tables[*id as usize];
                let changes =
                    table.write(desired.clone()).await.with_context(|| format!("write table {name}"))?;
                if *id == TableId::Ports && !changes.is_empty() {
                    tracing::info!(table = *name, "nft, {} changes in one transaction", changes.len());
                }
            }
        }
        Ok(())
    }
}
