//! The machines of the file that a run leaves alone although ssh may reach them: those that were removed, and those for
//! which the release has no program. It has no effects.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};

use crate::facts::Facts;
use crate::file::ClusterFile;
use crate::release::Release;
use crate::state::State;

/// The machines that `litek8s cluster remove` has taken out, and that have not returned. `rejoin` names exceptions.
pub(crate) fn removed(file: &ClusterFile, state: Option<&State>, rejoin: &[String]) -> BTreeSet<usize> {
    let names =
        state.into_iter().flat_map(|state| state.removed.iter().filter(|name| !state.has_machine(name)));
    names.filter(|name| !rejoin.contains(name)).filter_map(|name| file.position(name)).collect()
}

/// The agents that the release does not fit, with the advice for each. It fails for a server or a witness, because the
/// cluster needs all of them, and no agent may be newer than they are.
pub(crate) fn unfit(
    file: &ClusterFile,
    release: &Release,
    facts: &[Option<Facts>],
) -> Result<BTreeMap<usize, String>> {
    let mut unfit = BTreeMap::new();
    for (index, (machine, facts)) in file.machines.iter().zip(facts).enumerate() {
        let Some(error) = facts.as_ref().and_then(|facts| release.sum(facts.architecture).err()) else {
            continue;
        };
        if machine.role.votes() || facts.as_ref().and_then(Facts::role).is_some_and(|role| role.votes()) {
            bail!("{}: {error}", machine.name);
        }
        unfit.insert(index, error.to_string());
    }
    Ok(unfit)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::release::sha256;
    use crate::state::Node;

    fn file() -> ClusterFile {
        let text = "{name: x, machines: [{name: a, ssh: a, role: server}, {name: b, ssh: b, role: agent}]}";
        ClusterFile::parse(text, Path::new("")).unwrap()
    }

    #[test]
    fn a_removed_machine_stays_out_until_the_owner_brings_it_back() {
        let mut state = State { removed: ["b".to_owned(), "gone".to_owned()].into(), ..State::default() };
        assert_eq!(removed(&file(), Some(&state), &[]), [1].into());
        assert!(removed(&file(), Some(&state), &["b".to_owned()]).is_empty());
        state.nodes.insert("b".to_owned(), Node::default());
        assert!(removed(&file(), Some(&state), &[]).is_empty(), "it has joined by hand");
    }

    #[test]
    fn an_agent_of_another_architecture_is_left_out_and_a_server_stops_the_run() {
        let release =
            Release::parse("", &format!("{}  litek8s-1.0.0-linux-amd64.tar.gz", sha256(b""))).unwrap();
        let unfit = |all: [&'static str; 2]| {
            unfit(
                &file(),
                &release,
                &all.map(|architecture| Some(Facts { architecture, ..Facts::default() })),
            )
        };
        assert!(unfit(["amd64", "amd64"]).unwrap().is_empty());
        assert!(unfit(["amd64", "arm64"]).unwrap()[&1].contains("no litek8s-1.0.0-linux-arm64.tar.gz"));
        assert!(unfit(["arm64", "amd64"]).unwrap_err().to_string().starts_with("a: the release has no"));
    }
}
