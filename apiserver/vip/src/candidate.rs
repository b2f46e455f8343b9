//! Runs the election for one address, and makes the kernel follow it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use litek8s_cluster::api_vip::{Report, State};
use litek8s_kernel::{ApiVip, ApiVipLink, ApiVipLocation, KernelError, Netns};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::election::{Election, Mac, Message};
use crate::reporter::Reporter;

const ROUND: Duration = Duration::from_millis(200);
/// The address' lifetime, the shortest that the kernel has. Each round renews it.
const LIFETIME_SECONDS: u32 = 1;
/// How often the machine's addresses are read while nothing happens.
const LOCATE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Stands for `address` until `stop`.
pub(crate) async fn run(
    address: IpAddr,
    is_ready: &dyn Fn() -> bool,
    reporter: &Reporter,
    stop: &CancellationToken,
) {
    let attempt = || async move {
        let mut candidate = Candidate::open(address, reporter)?;
        let ended = stop.run_until_cancelled(candidate.run(is_ready)).await;
        ended.transpose().and(candidate.release().await)
    };
    while !stop.is_cancelled() {
        if let Err(error) = attempt().await {
            reporter.report(&Report::new(address, State::Failed(explain(&error))));
            stop.run_until_cancelled(sleep(RETRY_INTERVAL)).await;
        }
    }
}

struct Candidate<'a> {
    address: IpAddr,
    kernel: ApiVip,
    reporter: &'a Reporter,
    election: Election,
    /// The link of the election, or the state that says why there is none.
    link: Result<ApiVipLink, State>,
    located: Option<Instant>,
    /// When the address was last renewed, while it is held.
    renewed: Option<Instant>,
    /// The interfaces of this machine that have answered its own probes.
    own_macs: BTreeSet<Mac>,
}

impl<'a> Candidate<'a> {
    fn open(address: IpAddr, reporter: &'a Reporter) -> Result<Self, KernelError> {
        Ok(Self {
            address,
            kernel: ApiVip::open(&Netns::current()?, address)?,
            reporter,
            election: Election::default(),
            link: Err(State::OffLink),
            located: None,
            renewed: None,
            own_macs: BTreeSet::new(),
        })
    }

    async fn run(&mut self, is_ready: &dyn Fn() -> bool) -> Result<Infallible, KernelError> {
        loop {
            // Probes do not find an address of this machine, so the kernel is read right before a takeover too.
            if self.election.is_vacant() || self.located.is_none_or(|at| at.elapsed() >= LOCATE_INTERVAL) {
                self.locate().await?;
            }
            let (report, pause) = match self.link.clone() {
                Ok(link) => (self.round(&link, is_ready()).await?, ROUND),
                Err(state) => (Report::new(self.address, state), LOCATE_INTERVAL),
            };
            self.reporter.report(&report);
            self.receive(Instant::now() + pause).await?;
        }
    }

    async fn locate(&mut self) -> Result<(), KernelError> {
        let link = link_of(self.kernel.locate().await?);
        self.located = Some(Instant::now());
        if link == self.link {
            return Ok(());
        }
        if matches!(link, Err(State::Conflict(_))) {
            // A removal might hit the other program's address. Ours expires.
            self.renewed = None;
        }
        self.release().await?;
        if let Ok(link) = &link {
            // Removes what a killed server left, and shows a missing capability before it is needed.
            self.kernel.remove(link).await?;
        }
        (self.link, self.election) = (link, Election::default());
        Ok(())
    }

    async fn round(&mut self, link: &ApiVipLink, is_ready: bool) -> Result<Report, KernelError> {
        // The process was stopped for so long that another server may have the address.
        if self.renewed.is_some_and(|at| at.elapsed() >= Duration::from_secs(LIFETIME_SECONDS.into())) {
            self.election.restart();
        }
        let message = self.election.round(is_ready);
        let state = if self.election.is_holder() {
            self.renewed = Some(Instant::now());
            self.kernel.renew(link, LIFETIME_SECONDS).await?;
            State::Holder
        } else {
            self.release().await?;
            if is_ready { State::Standby } else { State::NotReady }
        };
        let sent = match message {
            Some(Message::Probe(to)) => self.kernel.probe(link, to),
            Some(Message::Announcement) => self.kernel.announce(link),
            None => Ok(()),
        };
        if let Err(error) = sent {
            tracing::debug!(%error, "failed to probe or announce the API's VIP");
            self.located = None;
            if !self.election.is_holder() {
                self.election.restart();
            }
        }
        let mut report = Report::new(self.address, state);
        (report.mac, report.last_holder) = (Some(text(link.mac)), self.election.last_holder().map(text));
        Ok(report)
    }

    /// Passes the neighbours' claims to the election until `deadline`.
    async fn receive(&mut self, deadline: Instant) -> Result<(), KernelError> {
        let link = self.link.clone().ok();
        while let Ok(claim) = timeout_at(deadline, self.kernel.claim(link.as_ref())).await {
            let other = claim?;
            if let Some(link) = link.as_ref().filter(|_| !self.own_macs.contains(&other)) {
                self.claimed(link.mac, other).await?;
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok(())
    }

    async fn claimed(&mut self, own: Mac, other: Mac) -> Result<(), KernelError> {
        if self.election.is_holder() {
            if self.kernel.is_own(other).await? {
                self.own_macs.insert(other);
                return Ok(());
            }
            self.reporter.conflict(self.address, &text(other));
        }
        self.election.claimed(own, other);
        self.release().await
    }

    async fn release(&mut self) -> Result<(), KernelError> {
        if let (Some(_), Ok(link)) = (self.renewed, &self.link) {
            self.kernel.remove(link).await?;
        }
        self.renewed = None;
        Ok(())
    }
}

fn link_of(location: ApiVipLocation) -> Result<ApiVipLink, State> {
    if let Some(interface) = location.configured_on {
        return Err(State::Conflict(format!("on {interface}, as its own address or as another VIP")));
    }
    if let Some(subnet) = location.reserved_in {
        return Err(State::Conflict(format!("as the network or broadcast address of {subnet}")));
    }
    location.link.ok_or(State::OffLink)
}

fn explain(error: &KernelError) -> String {
    let kind = error.raw_os_error().map(|code| io::Error::from_raw_os_error(code).kind());
    if kind == Some(io::ErrorKind::PermissionDenied) {
        "permission denied; run the server as root, or with CAP_NET_ADMIN and CAP_NET_RAW".to_owned()
    } else {
        error.to_string()
    }
}

fn text(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
