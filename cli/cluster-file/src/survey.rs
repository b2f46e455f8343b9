//! Connects to all machines of the file, locks them, and finds out what they and the cluster are.

mod reconnect;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::net::IpAddr;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::future::{join_all, try_join_all};
use futures::{StreamExt, stream};
use litek8s_daemon::{errln, outln};

use crate::api::Api;
use crate::facts::Facts;
use crate::file::{ClusterFile, Role};
use crate::host::Host;
use crate::session::Session;
use crate::ssh::{Failure, Route};
use crate::state::State;
use crate::sudo::Passwords;

/// By default, the sshd of a jump host begins to refuse logins when ten are in progress.
const LOGINS_AT_ONCE: usize = 8;

/// Its vectors have an element for each machine of the file.
pub(crate) struct Survey<'a> {
    pub(crate) file: &'a ClusterFile,
    /// Where other machines reach a server.
    pub(crate) addresses: Vec<String>,
    pub(crate) facts: Vec<Option<Facts>>,
    /// Why ssh did not get through to some machines.
    pub(crate) unreachable: BTreeMap<usize, Failure>,
    hosts: Vec<Option<Host>>,
    routes: Vec<Route>,
    passwords: Passwords,
    /// Tells this run's locks from those of others.
    run: String,
}

/// The cluster, or why no server answers for it.
pub(crate) type Running = Result<(Api, State)>;

impl<'a> Survey<'a> {
    /// Connects to nothing yet. Whoever calls [`Self::take`] should call [`Self::unlock`] in the end.
    pub(crate) async fn new(file: &'a ClusterFile) -> Result<Self> {
        let routes = file
            .machines
            .iter()
            .map(|machine| async { Route::to(machine, file).await.with_context(|| machine.name.clone()) });
        let routes = try_join_all(routes).await?;
        let addresses = file.machines.iter().zip(&routes);
        let addresses: Vec<String> = addresses
            .map(|(machine, route)| machine.address.as_ref().unwrap_or(&route.host).clone())
            .collect();
        for index in file.servers().filter(|_| file.machines.len() > 1) {
            let address = &addresses[index];
            ensure!(
                address != "localhost" && !address.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()),
                "the other machines cannot reach {} at {address}: give it an `address`",
                file.machines[index].name
            );
        }
        Ok(Self {
            file,
            addresses,
            facts: vec![None; routes.len()],
            unreachable: BTreeMap::new(),
            hosts: vec![None; routes.len()],
            routes,
            passwords: Passwords::new(),
            run: uuid::Uuid::new_v4().simple().to_string(),
        })
    }

    /// Fails if a machine does not belong here or refuses root, but not if ssh cannot log in to one.
    pub(crate) async fn take(&mut self) -> Result<Running> {
        let count = self.routes.len();
        outln!("Connecting to {count} machine{}", if count == 1 { "" } else { "s" });
        self.unreachable = self.reach(self.routes.iter().cloned().enumerate().collect()).await?;
        let running = self.look_at_cluster().await;
        if let Ok((api, state)) = &running {
            self.reach_through(api, state).await?;
        }
        for (&index, failure) in &self.unreachable {
            failure
                .earlier_lines
                .iter()
                .for_each(|line| errln!("{}: {line}", self.file.machines[index].name));
        }
        self.check_identities(running.as_ref().ok().map(|(api, state)| (api.index, state)))?;
        Ok(running)
    }

    /// Adds the machines that ssh gets through to, and returns why it did not for the others.
    async fn reach(&mut self, routes: Vec<(usize, Route)>) -> Result<BTreeMap<usize, Failure>> {
        let name = |index: usize| self.file.machines[index].name.as_str();
        let open = async |(index, route): (usize, Route), may_ask: bool| {
            let session = Session::open(&route, name(index), &self.passwords, may_ask).await;
            (index, route, session)
        };
        // Where ssh may have a question for the user, machines take turns, so that questions do not overlap.
        let is_terminal = std::io::stdin().is_terminal();
        let (mut in_turn, together): (Vec<_>, Vec<_>) =
            routes.into_iter().partition(|(_, route)| is_terminal && route.has_proxy);
        let mut attempts = Vec::new();
        let tried = stream::iter(together).map(|it| open(it, false)).buffer_unordered(LOGINS_AT_ONCE);
        for (index, route, session) in tried.collect::<Vec<_>>().await {
            match session.as_ref().err().and_then(anyhow::Error::downcast_ref::<Failure>) {
                Some(failure) if is_terminal && !failure.has_timed_out => in_turn.push((index, route)),
                _ => attempts.push((index, route, session)),
            }
        }
        for it in in_turn {
            attempts.push(open(it, true).await);
        }
        attempts.sort_by_key(|(index, ..)| *index);

        let (mut reached, mut failures, mut errors) = (Vec::new(), BTreeMap::new(), Vec::new());
        for (index, route, session) in attempts {
            match session.map_err(anyhow::Error::downcast) {
                Ok(session) => {
                    self.hosts[index] = Some(Host::new(&self.file.machines[index].name, route, session));
                    reached.push(index);
                }
                Err(Ok(failure)) => drop(failures.insert(index, failure)),
                Err(Err(error)) => errors.push((index, error)),
            }
        }
        self.fail_on(errors)?;
        // Of two runs that start together, the one that locks the first machine gets them all.
        let (first, others) = reached.split_at(reached.len().min(1));
        for group in [first, others] {
            self.on_each(group, async |_, host| host.lock(&self.run).await).await?;
        }
        self.refresh(&reached).await?;
        Ok(failures)
    }

    /// Tries the machines that are up according to the cluster, but out of ssh's reach, at their addresses in the mesh.
    async fn reach_through(&mut self, api: &Api, state: &State) -> Result<()> {
        let detour = |&index: &usize| {
            let node = state.nodes.get(&self.file.machines[index].name).filter(|node| node.is_ready)?;
            Some((index, self.routes[index].through(&api.host.route, node.mesh_address?.to_string())))
        };
        let detours = self.unreachable.keys().filter_map(detour).collect();
        self.reach(detours).await?;
        for (index, host) in self.hosts.iter().enumerate() {
            if let Some(host) = host.as_ref().filter(|_| self.unreachable.remove(&index).is_some()) {
                host.say(format_args!("connected through {} and the mesh", api.host.name));
            }
        }
        Ok(())
    }

    /// Reads the facts of these machines again.
    pub(crate) async fn refresh(&mut self, indexes: &[usize]) -> Result<()> {
        let gather = async |index: usize, host: &Host| Facts::gather(host, &self.file.machines[index]).await;
        let facts = self.on_each(indexes, gather).await?;
        for (&index, facts) in indexes.iter().zip(facts) {
            self.facts[index] = Some(facts);
        }
        Ok(())
    }

    pub(crate) async fn look_at_cluster(&self) -> Running {
        let api = self.connect(None).await?;
        let state = api.state().await?;
        Ok((api, state))
    }

    /// Connects to the API through the first server that answers, preferably one that stays a server.
    pub(crate) async fn connect(&self, except: Option<usize>) -> Result<Api> {
        let mut candidates: Vec<usize> =
            (0..self.hosts.len()).filter(|&index| Some(index) != except).collect();
        candidates.sort_by_key(|&index| self.file.machines[index].role != Role::Server);
        let mut reasons = Vec::new();
        for index in candidates {
            let Some((host, facts)) = self.hosts[index].as_ref().zip(self.facts[index].as_ref()) else {
                continue;
            };
            match facts.services.get(&Role::Server) {
                Some(service) if service.is_active => {
                    match Api::connect(index, host, facts, &self.addresses[index]).await {
                        Ok(api) => return Ok(api),
                        Err(error) => reasons.push(format!("\n{}: {error:#}", host.name)),
                    }
                }
                Some(_) => {
                    reasons.push(format!("\n{}: litek8s-server is not running, or not ready", host.name))
                }
                None => {}
            }
        }
        let is_server = |(index, _): &(&usize, &Failure)| self.file.machines[**index].role == Role::Server;
        let off = self.unreachable.iter().filter(is_server);
        reasons.extend(off.map(|(&index, reason)| format!("\n{}: {reason}", self.file.machines[index].name)));
        bail!("no server of the cluster answers{}", reasons.concat())
    }

    /// Refuses machines that belong to another cluster than the server does, or that have another name in this one.
    pub(crate) fn check_identities(&self, running: Option<(usize, &State)>) -> Result<()> {
        let known =
            || self.facts.iter().enumerate().filter_map(|(index, facts)| Some((index, facts.as_ref()?)));
        let server = known().find(|(index, facts)| match running {
            Some((server, _)) => *index == server,
            None => facts.data.contains(&Role::Server),
        });
        let problems = known().filter_map(|(index, facts)| {
            let name = &self.file.machines[index].name;
            // A node that was off while the CA was replaced has none of the present certificates.
            let node = running.and_then(|(_, state)| state.nodes.get(name));
            let is_known = node.is_some_and(|node| !node.machine_id.is_empty() && node.machine_id == facts.machine_id);
            if let Some((server, ours)) = server.filter(|_| !facts.authorities.is_empty() && !is_known)
                && facts.authorities.is_disjoint(&ours.authorities)
            {
                let server = &self.file.machines[server].name;
                return Some((index, anyhow!(
                    "it belongs to another cluster than {server}. Check `ssh` in both entries. To take a machine out \
                     of its old cluster, run `litek8s uninstall --delete-data` on it, which erases that cluster's \
                     objects, keys and snapshots there"
                )));
            }
            let joined = facts.name.as_ref().filter(|joined| *joined != name)?;
            Some((index, anyhow!(
                "this machine has joined a cluster as {joined}, and a node cannot be renamed. Check its `ssh`, or \
                 write `name: {joined}`"
            )))
        });
        self.fail_on(problems)
    }

    pub(crate) fn host(&self, index: usize) -> Result<&Host> {
        let name = &self.file.machines[index].name;
        self.hosts[index].as_ref().with_context(|| match self.unreachable.get(&index) {
            Some(reason) => format!("{name} is unreachable: {reason}"),
            None => format!("{name} is not connected"),
        })
    }

    /// Does something on several machines at once. The error has a paragraph for each one that failed.
    pub(crate) async fn on_each<T>(
        &self,
        indexes: &[usize],
        action: impl AsyncFn(usize, &Host) -> Result<T>,
    ) -> Result<Vec<T>> {
        let action = &action;
        let results =
            join_all(indexes.iter().map(|&index| async move { action(index, self.host(index)?).await }));
        let (mut values, mut errors) = (Vec::new(), Vec::new());
        for (&index, result) in indexes.iter().zip(results.await) {
            match result {
                Ok(value) => values.push(value),
                Err(error) => errors.push((index, error)),
            }
        }
        self.fail_on(errors).map(|()| values)
    }

    fn fail_on(&self, errors: impl IntoIterator<Item = (usize, anyhow::Error)>) -> Result<()> {
        let paragraph =
            |(index, error): (usize, anyhow::Error)| format!("{}: {error:#}", self.file.machines[index].name);
        let paragraphs: Vec<String> = errors.into_iter().map(paragraph).collect();
        ensure!(paragraphs.is_empty(), "{}", paragraphs.join("\n"));
        Ok(())
    }

    pub(crate) async fn unlock(&self) {
        join_all(self.hosts.iter().flatten().map(Host::unlock)).await;
    }
}
