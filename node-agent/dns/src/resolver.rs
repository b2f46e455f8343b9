//! Turns a query into its response: at once from the view or the cache, or later.

use std::time::Duration;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::Record;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::forward::{Forwarder, Question};
use crate::message::{self, Answer, Parsed, Request, Transport};
use crate::metrics::{Metrics, Source};
use crate::view::{Origin, View};
use crate::zone::{Resolution, Zone};

/// For this long after the start, a name is not denied before the API has confirmed that it does not exist: it may have
/// been created while no agent ran. After that the servers count as away.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Resolver {
    zone: Zone,
    view: watch::Receiver<View>,
    forwarder: Forwarder,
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
    Forward(Vec<Record>, Question),
}

impl Resolver {
    pub(crate) fn new(
        zone: Zone,
        view: watch::Receiver<View>,
        forwarder: Forwarder,
        metrics: Metrics,
    ) -> Self {
        Self { zone, view, forwarder, list_deadline: Instant::now() + LIST_TIMEOUT, metrics }
    }

    /// Never waits.
    pub(crate) fn handle(&self, packet: &[u8], transport: Transport, response: &mut Vec<u8>) -> Outcome {
        match message::parse(packet, transport) {
            Parsed::Ignored => return Outcome::Ignored,
            Parsed::Refused(envelope, query, code) => {
                self.metrics.responded(Source::Invalid, code);
                envelope.respond(query, code.into(), response);
            }
            Parsed::Request(request) => match self.step(&request) {
                Step::Done(source, answer) => self.respond(request, source, answer, response),
                Step::AwaitList | Step::Forward(..) => return Outcome::Deferred(request),
            },
        }
        Outcome::Responded
    }

    pub(crate) async fn finish(&self, request: Request, response: &mut Vec<u8>) {
        let mut changes = self.view.clone();
        let (source, answer) = loop {
            changes.mark_unchanged();
            match self.step(&request) {
                Step::Done(source, answer) => break (source, answer),
                Step::AwaitList => {
                    if let Ok(Err(_)) = timeout_at(self.list_deadline, changes.changed()).await {
                        break (Source::Cluster, ResponseCode::ServFail.into());
                    }
                }
                Step::Forward(aliases, question) => match self.forwarder.ask(&question).await {
                    Some(answer) => break (Source::Forward, forwarded(&self.view.borrow(), aliases, answer)),
                    None => break (Source::Overload, ResponseCode::Refused.into()),
                },
            }
        };
        self.respond(request, source, answer, response);
    }

    /// For a request that has no room to wait.
    pub(crate) fn refuse(&self, request: Request, response: &mut Vec<u8>) {
        self.respond(request, Source::Overload, ResponseCode::Refused.into(), response);
    }

    fn step(&self, request: &Request) -> Step {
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
            Resolution::Forward { aliases, name } => {
                let question = self.forwarder.question(&view, request, name);
                match self.forwarder.cached(&question) {
                    Some(answer) => Step::Done(Source::Cache, forwarded(&view, aliases, answer)),
                    None => Step::Forward(aliases, question),
                }
            }
        }
    }

    fn respond(&self, request: Request, source: Source, answer: Answer, response: &mut Vec<u8>) {
        self.metrics.responded(source, answer.code);
        request.envelope.respond(Some(request.query), answer, response);
    }
}

/// A forwarder's answer, behind the aliases that led to it.
fn forwarded(view: &View, aliases: Vec<Record>, mut answer: Answer) -> Answer {
    // It may be the name of a node, or the reverse name of a Service.
    if answer.code == ResponseCode::NXDomain && view.nodes.origin.min(view.services.origin) == Origin::Nothing
    {
        return ResponseCode::ServFail.into();
    }
    answer.authentic &= aliases.is_empty();
    answer.answers.splice(..0, aliases);
    answer
}
