//! Turns a query into its response: at once from the view or the cache, or later.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::clients::{Clients, Forwarding};
use crate::forward::{Forwarder, Question};
use crate::message::{self, Answer, Parsed, Request, Transport};
use crate::metrics::{Metrics, Source};
use crate::name;
use crate::observer::{self, AnswerObserver};
use crate::settings::Servers;
use crate::view::{Origin, View};
use crate::zone::{MAX_ALIASES, Resolution, Zone};

/// For this long after the start, a name is not denied before the API has confirmed that it does not exist: it may have
/// been created while no agent ran. After that the servers count as away.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a query for a name outside waits until its pod is identified.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(crate) struct Resolver {
    zone: Zone,
    view: watch::Receiver<View>,
    forwarder: Forwarder,
    clients: watch::Receiver<Clients>,
    /// The servers of the cluster's zone, if the view does not have it.
    relay_to: Option<Servers>,
    observer: Option<Arc<dyn AnswerObserver>>,
    list_deadline: Instant,
    pub(crate) metrics: Metrics,
}

/// What has become of a packet.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The response is written.
    Responded,
    Ignored,
    /// [`Resolver::finish`] or [`Resolver::refuse`] writes the response.
    Deferred(Request),
}

enum Step {
    Done(Source, Answer),
    AwaitList,
    AwaitClient,
    Relay(Servers),
    Forward(Vec<Record>, Question),
}

impl Resolver {
    pub(crate) fn new(
        zone: Zone,
        view: watch::Receiver<View>,
        forwarder: Forwarder,
        metrics: Metrics,
    ) -> Self {
        let (clients, list_deadline) = (watch::Sender::default().subscribe(), Instant::now() + LIST_TIMEOUT);
        Self { zone, view, forwarder, clients, relay_to: None, observer: None, list_deadline, metrics }
    }

    pub(crate) fn clients(self, clients: watch::Receiver<Clients>) -> Self {
        Self { clients, ..self }
    }

    pub(crate) fn observer(self, observer: Option<Arc<dyn AnswerObserver>>) -> Self {
        Self { observer, ..self }
    }

    pub(crate) fn relay_to(self, cluster: Servers) -> Self {
        Self { relay_to: Some(cluster), ..self }
    }

    /// Never waits.
    pub(crate) fn handle(
        &self,
        client: IpAddr,
        packet: &[u8],
        transport: Transport,
        response: &mut Vec<u8>,
    ) -> Outcome {
        match message::parse(packet, transport) {
            Parsed::Ignored => return Outcome::Ignored,
            Parsed::Refused(envelope, query, code) => {
                self.metrics.responded(Source::Invalid, code);
                envelope.respond(query, code.into(), response);
            }
            Parsed::Request(request) => match self.step(client, &request) {
                Step::Done(source, answer) if self.report(client, &request, &answer).is_none() => {
                    self.respond(request, source, answer, response);
                }
                Step::Done(..) | Step::AwaitList | Step::AwaitClient | Step::Relay(_) | Step::Forward(..) => {
                    return Outcome::Deferred(request);
                }
            },
        }
        Outcome::Responded
    }

    pub(crate) async fn finish(&self, client: IpAddr, request: Request, response: &mut Vec<u8>) {
        let mut changes = self.view.clone();
        let (source, answer) = loop {
            changes.mark_unchanged();
            match self.step(client, &request) {
                Step::Done(source, answer) => break (source, answer),
                Step::AwaitList => {
                    if let Ok(Err(_)) = timeout_at(self.list_deadline, changes.changed()).await {
                        break (Source::Cluster, ResponseCode::ServFail.into());
                    }
                }
                Step::AwaitClient => {
                    if self.identify(client).await == Forwarding::Unknown {
                        break (Source::Forward, ResponseCode::ServFail.into());
                    }
                }
                Step::Relay(cluster) => break (Source::Forward, self.relay(client, &request, cluster).await),
                Step::Forward(aliases, question) => match self.forwarder.ask(client, &question).await {
                    Some(answer) => break (Source::Forward, forwarded(&self.view.borrow(), aliases, answer)),
                    None => break (Source::Overload, ResponseCode::Refused.into()),
                },
            }
        };
        if let Some(observed) = self.report(client, &request, &answer) {
            observed.await;
        }
        self.respond(request, source, answer, response);
    }

    fn report(&self, client: IpAddr, request: &Request, answer: &Answer) -> Option<BoxFuture<'static, ()>> {
        observer::report(self.observer.as_deref()?, client, &request.query, answer)
    }

    /// Whether a client's search list has put one of the host's domains after a rewritten name. Denying that at once lets
    /// the client go on to the name itself, also while the host's resolvers do not answer.
    fn is_searched_rewrite(&self, view: &View, name: &Name) -> bool {
        if !view.settings.has_rewrites() && !view.custom.has_rewrites() {
            return false;
        }
        let (text, domains) = (name::text(name), self.forwarder.search_domains(view));
        let mut prefixes = domains.iter().filter_map(|domain| name::relative(&text, domain));
        prefixes.any(|prefix| view.settings.rewrite_of(prefix, &view.custom).is_some())
    }

    /// For a request that has no room to wait.
    pub(crate) fn refuse(&self, request: Request, response: &mut Vec<u8>) {
        self.respond(request, Source::Overload, ResponseCode::Refused.into(), response);
    }

    fn step(&self, client: IpAddr, request: &Request) -> Step {
        let forwarding = self.clients.borrow().forwarding(client);
        if matches!(forwarding, Forwarding::Gateway { .. })
            && let Some(answer) = self.zone.gateway_answer(&request.query)
        {
            return Step::Done(Source::Cluster, answer);
        }
        if let Some(cluster) = &self.relay_to {
            return Step::Relay(cluster.clone());
        }
        let view = self.view.borrow();
        match self.zone.resolve(&view, &request.query) {
            Resolution::Answered(answer) | Resolution::Denied(answer, Origin::Listed) => {
                Step::Done(Source::Cluster, answer)
            }
            Resolution::Denied(..) if Instant::now() < self.list_deadline => Step::AwaitList,
            // Without NXDOMAIN, clients would not get through their search list to the names outside.
            Resolution::Denied(answer, Origin::Checkpoint) => Step::Done(Source::Cluster, answer),
            Resolution::Denied(_, Origin::Nothing) => {
                Step::Done(Source::Cluster, ResponseCode::ServFail.into())
            }
            Resolution::Forward { aliases, name }
                if aliases.is_empty() && self.is_searched_rewrite(&view, &name) =>
            {
                Step::Done(Source::Cluster, ResponseCode::NXDomain.into())
            }
            Resolution::Forward { aliases, name } => {
                let question = match forwarding {
                    Forwarding::Unrestricted => self.forwarder.question(&view, request, name),
                    Forwarding::Gateway { servers, .. } if servers.is_empty() => {
                        return Step::Done(Source::Cluster, ResponseCode::Refused.into());
                    }
                    Forwarding::Gateway { source, servers } => {
                        Question::new(request, name, servers, Some(source))
                    }
                    Forwarding::Unknown => return Step::AwaitClient,
                };
                match self.forwarder.cached(&question) {
                    Some(answer) => Step::Done(Source::Cache, forwarded(&view, aliases, answer)),
                    None => Step::Forward(aliases, question),
                }
            }
        }
    }

    async fn identify(&self, client: IpAddr) -> Forwarding {
        let mut clients = self.clients.clone();
        let known =
            async { drop(clients.wait_for(|all| all.forwarding(client) != Forwarding::Unknown).await) };
        let _ = timeout(CLIENT_TIMEOUT, known).await;
        self.clients.borrow().forwarding(client)
    }

    /// Follows aliases itself, because the `cluster`'s server would look up the target of an ExternalName Service.
    async fn relay(&self, client: IpAddr, request: &Request, cluster: Servers) -> Answer {
        let in_cluster = |name: Name| Question::new(request, name, cluster.clone(), None);
        let (mut name, mut aliases) = (request.query.name.clone(), Vec::new());
        let question = loop {
            if !self.zone.contains(&name) {
                break match self.identify(client).await {
                    Forwarding::Unrestricted => in_cluster(name),
                    Forwarding::Gateway { servers, .. } if servers.is_empty() => {
                        return ResponseCode::Refused.into();
                    }
                    Forwarding::Gateway { source, servers } => {
                        Question::new(request, name, servers, Some(source))
                    }
                    Forwarding::Unknown => return ResponseCode::ServFail.into(),
                };
            }
            let found = self.lookup(client, &in_cluster(name.clone()).for_alias()).await;
            if found.code != ResponseCode::NoError || request.query.query_type == RecordType::CNAME {
                return found;
            }
            let Some(alias) = found.answers.into_iter().next() else { break in_cluster(name) };
            let RData::CNAME(target) = &alias.data else { break in_cluster(name) };
            if aliases.len() == MAX_ALIASES {
                return ResponseCode::ServFail.into();
            }
            name = target.0.clone();
            aliases.push(alias);
        };
        behind(aliases, self.lookup(client, &question).await)
    }

    async fn lookup(&self, client: IpAddr, question: &Question) -> Answer {
        match self.forwarder.cached(question) {
            Some(answer) => answer,
            None => {
                self.forwarder.ask(client, question).await.unwrap_or_else(|| ResponseCode::Refused.into())
            }
        }
    }

    fn respond(&self, request: Request, source: Source, answer: Answer, response: &mut Vec<u8>) {
        self.metrics.responded(source, answer.code);
        request.envelope.respond(Some(request.query), answer, response);
    }
}

/// A forwarder's answer, behind the aliases that led to it.
fn forwarded(view: &View, aliases: Vec<Record>, answer: Answer) -> Answer {
    // It may be the name of a node, or the reverse name of a Service.
    if answer.code == ResponseCode::NXDomain && view.nodes.origin.min(view.services.origin) == Origin::Nothing
    {
        return ResponseCode::ServFail.into();
    }
    behind(aliases, answer)
}

fn behind(aliases: Vec<Record>, mut answer: Answer) -> Answer {
    answer.authentic &= aliases.is_empty();
    answer.answers.splice(..0, aliases);
    answer
}
