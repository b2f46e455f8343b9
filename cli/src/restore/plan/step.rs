//! One claim's part of a plan, and what the command says about it before and after.

use anyhow::Result;
use litek8s_daemon::outln;
use litek8s_protocol::backup::copies;
use litek8s_protocol::local_path::inventory::claim_of;
use litek8s_protocol::local_path::placement::folder_of;
use litek8s_protocol::local_path::transfer::Location;

use crate::bind::Claim;
use crate::inventory::{Data, Volume};
use crate::repository::catalog::describe;
use crate::restore::empty::Empty;
use crate::restore::points::Point;
use crate::restore::reuse::Reuse;
use crate::restore::sources::Sources;
use crate::restore::target::Target;
use crate::transfer::replace::Bound;

pub(in crate::restore) enum Step<'a> {
    /// A backup becomes a new directory.
    Unpack(Target<'a>),
    /// A copy on a node is used where it is.
    Reuse(Reuse<'a>),
    /// The claim starts without its data.
    Empty(Empty),
}

impl<'a> Step<'a> {
    pub(in crate::restore) fn claim(&self) -> &Claim {
        match self {
            Self::Unpack(Target { claim, .. })
            | Self::Reuse(Reuse { claim, .. })
            | Self::Empty(Empty { claim, .. }) => claim,
        }
    }

    /// `None` if the claim has no volume, or does not exist.
    pub(super) fn bound(&self) -> Option<&Bound> {
        match self {
            Self::Unpack(Target { bound, .. }) | Self::Reuse(Reuse { bound, .. }) => bound.as_ref(),
            Self::Empty(empty) => Some(&empty.bound),
        }
    }

    /// The claim's directory afterwards.
    pub(in crate::restore) fn location(&self) -> Location<'_> {
        match self {
            Self::Unpack(target) => target.location(),
            Self::Reuse(reuse) => reuse.location(),
            Self::Empty(empty) => empty.location(),
        }
    }

    pub(super) fn point(&self, sources: &'a Sources) -> Result<Option<&'a Point>> {
        match self {
            Self::Unpack(target) => sources.point_of(target.backup).map(Some),
            Self::Reuse(reuse) => Ok(Some(reuse.point)),
            Self::Empty(_) => Ok(None),
        }
    }

    pub(super) fn is_partial(&self) -> bool {
        copies::is_partial(self.location().path)
    }

    pub(super) async fn print(&self, sources: &'a Sources, all: &[Volume], evicts: bool) -> Result<()> {
        let claim = self.claim();
        if let Some(point) = self.point(sources)? {
            let of_other =
                if point.claim == claim.to_string() { String::new() } else { format!(" of {}", point.claim) };
            outln!("{claim} will be restored from the {point}{of_other}.");
        }
        match self {
            Self::Unpack(target) => {
                let Location { node, path } = target.location();
                outln!("  The backup is unpacked into a new directory on {node}, in {}.", folder_of(path))
            }
            Self::Empty(empty) => {
                outln!("{claim} will start EMPTY, in a new directory on {}.", empty.location().node);
                let points = sources.points_of(&claim.to_string());
                if let Some(point) = points.iter().find(|it| it.is_candidate) {
                    outln!(
                        "  To use the {point} instead, run `litek8s restore claim {claim} --point {}`.",
                        point.id
                    );
                }
            }
            Self::Reuse(reuse) => {
                outln!("  The PVC gets that directory itself, so nothing is copied.");
                if let Some(name) = reuse.former_volume() {
                    outln!("  Its former PersistentVolume {name} is deleted, which keeps the data.");
                }
            }
        }
        let Some(bound) = self.bound() else {
            outln!("  The PVC has no volume now, so nothing is replaced.");
            return Ok(());
        };
        let node = bound.location().node;
        match data_of(bound, all) {
            _ if bound.location() == self.location() => {}
            Data::Present | Data::Trash => {
                outln!("  This replaces the current data on {node}, which is kept.")
            }
            Data::Unknown => outln!(
                "  This replaces the data on {node}, which cannot be reached. Nothing there is deleted."
            ),
            Data::Missing | Data::Unused => {
                outln!("  {node} has no data of the PVC now, so nothing is replaced.")
            }
        }
        let pods = bound.pod_names(&sources.client).await?;
        if evicts && !pods.is_empty() {
            outln!("  These pods are evicted, and start again with the restored data: {}", pods.join(", "));
        }
        Ok(())
    }

    /// Gives a claim without a volume its new one. The others have been rebound by now.
    pub(super) async fn finish(&self, sources: &Sources, all: &[Volume]) -> Result<()> {
        let (claim, location) = (self.claim(), self.location());
        match (self, self.bound()) {
            (Self::Unpack(target), None) => target.reserve(&sources.client, all).await?,
            (Self::Reuse(reuse), None) => reuse.reserve(&sources.client, all).await?,
            (Self::Unpack(target), Some(_)) => {
                let part = if self.is_partial() { "intact files of the " } else { "" };
                outln!("{claim} now uses the {part}{}, restored to {location}", describe(target.backup));
            }
            (Self::Reuse(_), Some(_)) => outln!("{claim} now uses {location}"),
            (Self::Empty(_), _) => outln!("{claim} now uses the empty directory {location}"),
        }
        Ok(())
    }
}

fn data_of(bound: &Bound, all: &[Volume]) -> Data {
    all.iter().find(|it| bound.is(it)).map_or(Data::Unknown, |it| it.data)
}

/// Says how to return to the directories that the claims have had.
pub(super) fn print_way_back(steps: &[Step<'_>], all: &[Volume]) {
    let (mut claims, mut ids) = (Vec::new(), Vec::new());
    for step in steps {
        let Some(bound) = step.bound().filter(|it| it.location() != step.location()) else { continue };
        let (claim, previous @ Location { node, path, .. }) = (step.claim().to_string(), bound.location());
        match data_of(bound, all) {
            Data::Present if claim_of(path).as_ref() == Some(&claim) => {
                claims.push(claim);
                ids.push(copies::id(previous));
            }
            // An imported directory is in no claim's list.
            Data::Present => outln!(
                "The previous data of {claim} is kept. To switch back to it, run `litek8s volume rebind {claim} --node \
                 {node} --directory {path} --evict`."
            ),
            Data::Unknown => outln!(
                "{node} does not answer, so new pods may wait for the old pods on that node to stop. Once that machine \
                 is off, run `kubectl delete node {node} --ignore-not-found`. If the node comes back, `litek8s restore \
                 list {claim}` shows its data."
            ),
            Data::Trash | Data::Missing | Data::Unused => {}
        }
    }
    if !claims.is_empty() {
        let (claims, ids) = (claims.join(" "), ids.join(","));
        outln!(
            "The previous data is kept, with any writes that the restore point lacks. To switch back to it, run `litek8s restore claim {claims} --point {ids}`."
        );
        outln!("When you no longer need it, run `litek8s restore discard {ids}`.");
    }
}
