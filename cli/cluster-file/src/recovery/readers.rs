//! Which machines can read a repository before there is a cluster. A reader gets the recovery file, so as few as possible
//! are tried.

use futures::future::join_all;
use litek8s_protocol::backup::Endpoint;

use crate::file::ClusterFile;
use crate::plan::Situation;
use crate::survey::Survey;

/// A wrong key or a damaged repository fails on every machine, so a further attempt would only take time.
const MAX_READERS: usize = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Repository {
    pub(super) location: String,
    /// The machine that has the directory, or that is in charge of a remote repository.
    pub(super) node: Option<String>,
}

/// The repositories to try, and whether the first one has moved. `only` is a location, or `MACHINE:/PATH`.
pub(super) fn select(
    known: Vec<Repository>,
    only: Option<&str>,
    file: &ClusterFile,
) -> (Vec<Repository>, bool) {
    let Some(only) = only else { return (known, false) };
    let wanted = match only.split_once(':') {
        Some((name, path)) if path.starts_with('/') && file.position(name).is_some() => {
            Repository { location: path.to_owned(), node: Some(name.to_owned()) }
        }
        _ => {
            let same = known.iter().find(|it| it.location == only);
            let former = same.or(known.first().filter(|_| only.starts_with('/')));
            Repository { location: only.to_owned(), node: former.and_then(|it| it.node.clone()) }
        }
    };
    let has_moved = !known.contains(&wanted);
    (vec![wanted], has_moved)
}

impl Repository {
    /// The address that machines connect to. A directory has none, and neither has a server on its machine's loopback.
    fn endpoint(&self) -> Option<Endpoint> {
        Endpoint::of(&self.location).filter(|it| !it.is_loopback())
    }

    /// Why no machine has tried to read it.
    pub(super) fn describe_absence(&self) -> String {
        let (location, node) = (&self.location, self.node.as_deref().unwrap_or("another machine"));
        match self.endpoint() {
            Some(_) => format!("{location} answers none of the machines"),
            None => format!(
                "{location} is on {node}, which this run cannot use. If the directory has moved, pass --repository \
                 MACHINE:/PATH"
            ),
        }
    }
}

pub(super) struct Readers<'a> {
    pub(super) repository: &'a Repository,
    /// In the order in which they are tried.
    pub(super) machines: Vec<usize>,
    /// False if the repository has answered no probe. It may only be asleep.
    pub(super) has_answered: bool,
}

impl<'a> Readers<'a> {
    /// Has all machines try the repository's port at once.
    pub(super) async fn find(
        repository: &'a Repository,
        survey: &Survey<'_>,
        situation: &Situation<'_>,
        server: usize,
    ) -> Self {
        let in_charge = repository.node.as_deref().and_then(|name| survey.file.position(name));
        let in_charge = in_charge.filter(|&index| situation.facts[index].is_some());
        let Some(endpoint) = repository.endpoint() else {
            return Self { repository, machines: Vec::from_iter(in_charge), has_answered: true };
        };
        let port = endpoint.port.to_string();
        let reaches = async |index: usize| {
            let result = survey.host(index).ok()?.call(&["probe", &port, "", &endpoint.host]).await.ok()?;
            result.trim().ends_with(" reached").then_some(index)
        };
        let reached = join_all(situation.reachable().map(|(index, ..)| reaches(index))).await;
        let reached = Vec::from_iter(reached.into_iter().flatten());
        Self { repository, has_answered: !reached.is_empty(), machines: order(reached, server, in_charge) }
    }
}

/// The server needs the recovery file anyway, and the machine in charge has had the repository's keys before.
fn order(mut reached: Vec<usize>, server: usize, in_charge: Option<usize>) -> Vec<usize> {
    if reached.is_empty() {
        return Vec::from_iter(in_charge.filter(|it| *it != server).into_iter().chain([server]));
    }
    reached.sort_by_key(|&index| (index != server, Some(index) != in_charge));
    reached.truncate(MAX_READERS);
    reached
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_reaches_the_repository_reads_it() {
        assert_eq!(order(vec![0, 1, 2], 0, Some(2)), [0, 2]);
        assert_eq!(order(vec![1, 2, 3], 0, Some(3)), [3, 1]);
        assert_eq!(order(vec![1], 0, None), [1]);
        assert_eq!(order(vec![], 0, Some(2)), [2, 0]);
    }

    #[test]
    fn naming_a_known_repository_selects_it_and_any_other_place_moves_the_first() {
        let text = "{name: x, machines: [{name: a, ssh: a, role: server}, {name: b, ssh: b, role: agent}]}";
        let file = ClusterFile::parse(text, "".as_ref()).unwrap();
        let at = |location: &str, node: Option<&str>| Repository {
            location: location.into(),
            node: node.map(Into::into),
        };
        let known = vec![at("/backups", Some("a")), at("s3:host/bucket", None)];
        assert_eq!(select(known.clone(), None, &file), (known.clone(), false));
        for (only, expected, has_moved) in [
            ("s3:host/bucket", at("s3:host/bucket", None), false),
            ("a:/backups", at("/backups", Some("a")), false),
            ("b:/backups", at("/backups", Some("b")), true),
            ("/other", at("/other", Some("a")), true),
            ("sftp:nas:/backups", at("sftp:nas:/backups", None), true),
        ] {
            assert_eq!(select(known.clone(), Some(only), &file), (vec![expected], has_moved), "{only}");
        }
    }
}
