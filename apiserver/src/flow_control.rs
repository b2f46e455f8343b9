//! API priority and fairness (KEP-1040): assigns each request to a FlowSchema and thereby to a priority level, and
//! decides whether the request runs now, waits or is refused.

mod schema;
mod seats;

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use litek8s_raft::Replica;
use litek8s_store::{GroupResource, Revision, View};
use tokio::sync::watch;

use crate::metrics::{ApiMetrics, FlowLabels, FlowMetrics};
use crate::request::{RequestInfo, UserInfo};
use schema::{Schema, shares};
pub(crate) use seats::{Refusal, Seat};
use seats::{Seats, Share};

const GROUP: &str = "flowcontrol.apiserver.k8s.io";

pub(crate) fn schemas() -> GroupResource {
    GroupResource::new(GROUP, "flowschemas")
}

pub(crate) fn levels() -> GroupResource {
    GroupResource::new(GROUP, "prioritylevelconfigurations")
}

/// The FlowSchema and priority level of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Flow {
    /// The FlowSchema's name and uid.
    pub(crate) schema: (String, String),
    /// The priority level's name and uid.
    pub(crate) level: (String, String),
    /// Whether requests of the priority level are never held up.
    pub(crate) exempt: bool,
    /// What separates the requests of the FlowSchema into flows.
    pub(crate) by: Distinguisher,
}

impl Flow {
    /// The labels of its metrics.
    pub(crate) fn labels(&self) -> FlowLabels {
        FlowLabels { priority_level: self.level.0.clone(), flow_schema: self.schema.0.clone() }
    }
}

/// What separates the requests of one FlowSchema into flows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Distinguisher {
    /// Nothing: the FlowSchema has a single flow.
    #[default]
    Nothing,
    /// The user: each user has a flow.
    User,
    /// The namespace: each namespace has a flow.
    Namespace,
}

/// The priority level of requests without a FlowSchema, which exist only until the first FlowSchemas are created.
const NO_LEVEL: &str = "";

/// The FlowSchemas in the store, and the seats that their priority levels share.
#[derive(Debug)]
pub struct FlowControl {
    changed: [watch::Receiver<Revision>; 2],
    known: RwLock<Known>,
    seats: Seats,
    metrics: FlowMetrics,
}

#[derive(Debug, Default)]
struct Known {
    /// The revision at which the FlowSchemas were read.
    seen: Option<Revision>,
    schemas: Arc<Vec<Schema>>,
}

impl FlowControl {
    /// Flow control by the FlowSchemas in the store of `replica`, with this many requests answered at a time.
    pub fn new(replica: &Replica, seats: usize, metrics: &ApiMetrics) -> Self {
        let changed = [replica.changes(&schemas()), replica.changes(&levels())];
        let metrics = metrics.flows().clone();
        Self { changed, known: RwLock::default(), seats: Seats::new(seats), metrics }
    }

    /// The FlowSchema and priority level of a request; `None` before there are FlowSchemas.
    pub(crate) fn flow_of(&self, view: &View, user: &UserInfo, info: &RequestInfo) -> Option<Arc<Flow>> {
        self.schemas(view).iter().find(|schema| schema.matches(user, info)).map(|schema| schema.flow.clone())
    }

    /// Takes a seat for a request of a flow, waiting for one no longer than `patience`.
    pub(crate) async fn seat(
        &self,
        flow: Option<&Flow>,
        user: &UserInfo,
        info: &RequestInfo,
        patience: Duration,
    ) -> Result<Seat, Refusal> {
        let (level, schema, by) = match flow {
            Some(flow) => (&*flow.level.0, &*flow.schema.0, flow.by),
            None => (NO_LEVEL, "", Distinguisher::User),
        };
        let one = match by {
            Distinguisher::Nothing => "",
            Distinguisher::User => &user.name,
            Distinguisher::Namespace => &info.namespace,
        };
        self.seats.take(&Arc::from(level), &Arc::from(format!("{schema}/{one}")), patience).await
    }

    /// The FlowSchemas whose priority level exists, in the order in which they are matched.
    fn schemas(&self, view: &View) -> Arc<Vec<Schema>> {
        let newest = self.changed.iter().map(|changed| *changed.borrow()).max();
        {
            let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
            if known.seen.is_some() && known.seen >= newest {
                return known.schemas.clone();
            }
        }
        let mut read: Vec<Schema> =
            view.list(&schemas(), None).filter_map(|object| Schema::of(object, view)).collect();
        read.sort_by(|a, b| (a.precedence, &a.flow.schema.0).cmp(&(b.precedence, &b.flow.schema.0)));
        let read = Arc::new(read);
        let total = self.seats.total();
        let mut shares = shares(view.list(&levels(), None), total);
        self.metrics.divided(shares.iter().map(|(level, share)| (&**level, share.nominal)));
        shares.insert(Arc::from(NO_LEVEL), Share { most: total, ..Share::default() });
        self.seats.divide(&shares);
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        *known = Known { seen: Some(view.revision()), schemas: read.clone() };
        read
    }
}
