//! Starts, signals, resizes and removes the containers of a sandbox.

use std::sync::Arc;

use super::{Sandbox, bundle, rootfs};
use crate::error::{Result, RuntimeError, blocking, uninterrupted};
use crate::in_memory;
use crate::oci::{self, Host, PidNamespace, Placement};
use crate::protocol::{Request, Start};
use crate::spec::is_valid_name;
use crate::{ContainerConfig, ContainerId, ContainerSpec, DiskUsage, Resources, Signal, StartError};

/// Kubernetes' default.
const GRACE_SECONDS: u32 = 30;

impl Sandbox {
    /// [`Sandbox::start_container`] with the defaults of [`ContainerConfig`].
    ///
    /// # Errors
    /// When it did not start.
    pub async fn start(&self, spec: ContainerSpec) -> Result<(), StartError> {
        self.start_container(spec.into()).await
    }

    /// Starts a container, unless one with its id has started already. On success, [`Sandbox::status`] has it.
    ///
    /// # Errors
    /// When it did not start.
    pub async fn start_container(&self, container: ContainerConfig) -> Result<(), StartError> {
        check(&container.spec.id)?;
        let container = Arc::new(container);
        // Which runtime a handler's program calls is not known.
        let features = self.0.node.features.get().filter(|_| self.0.record.handler.is_none());
        let features = features.copied().unwrap_or_default();
        // Without the lock, so that a file system that hangs does not keep the sandbox from being destroyed.
        let host = Host::read(Arc::clone(&container), features, Arc::clone(&self.0.node.apparmor)).await;
        let this = self.clone();
        uninterrupted(async move {
            let _changing = this.0.changing.lock().await;
            this.ensure_alive()?;
            let id = container.spec.id.clone();
            let has_started = || this.0.state.snapshot().containers.contains_key(&id);
            if this.0.dir.bundle(&id).exists() {
                // The last agent may have died while it started this container.
                this.change(&Request::Settle).await?;
                if has_started() {
                    return Ok(());
                }
                this.remove_bundle(&id).await?;
            }
            let result = this.create_and_run(container, host?).await;
            if result.is_err() && !has_started() && let Err(error) = this.remove_bundle(&id).await {
                tracing::warn!(uid = this.uid(), container = %id, %error, "failed to remove a container that did not start, continuing");
            }
            result
        })
        .await
    }

    async fn create_and_run(&self, container: Arc<ContainerConfig>, host: Host) -> Result<(), StartError> {
        let spec = &container.spec;
        let start = Start {
            id: spec.id.clone(),
            tty: spec.tty,
            stdin: spec.stdin,
            stdin_once: spec.stdin_once,
            log_path: spec.log_path.clone(),
            stop_signal: spec.stop_signal.unwrap_or(Signal::TERM),
            grace_seconds: spec
                .grace_period
                .map_or(GRACE_SECONDS, |period| period.as_secs().try_into().unwrap_or(u32::MAX)),
        };
        let (dir, cgroup) = (self.0.dir.clone(), self.0.cgroup.child(spec.id.as_str()));
        let placement = Placement {
            parent: self.0.node.parent(),
            cgroup: cgroup.path().to_owned(),
            cgroup_v2: cgroup.is_v2(),
            pid_namespace: self.pid_namespace(spec)?,
            user_namespace: self.user_namespace()?,
            shm: if self.spec().host_ipc { "/dev/shm".into() } else { dir.shm() },
        };
        blocking(move || {
            let spec = &container.spec;
            bundle::create(&dir, &spec.id, &spec.layers, placement.user_namespace.as_ref())?;
            let volumes = rootfs::prepare(&dir, &container)?;
            let config = oci::config(&container, &volumes, &placement, &host)?;
            in_memory::write_config(&dir, &spec.id, &config)?;
            cgroup.create()?;
            cgroup.set_oom_group()?;
            cgroup.limit_huge_pages(&container.huge_pages)?;
            cgroup.set_first(spec.resources)
        })
        .await?;
        let id = start.id.clone();
        let started = self.change(&Request::Start(start)).await;
        if self.0.record.id_range.is_some() || self.0.record.handler.is_some() {
            // A handler's program may have replaced the link too.
            let dir = self.0.dir.clone();
            drop(tokio::task::spawn_blocking(move || in_memory::move_config(&dir, &id)).await);
        }
        match started {
            Err(RuntimeError::Failed(message)) => Err(StartError::Start(message)),
            result => Ok(result?),
        }
    }

    fn pid_namespace(&self, spec: &ContainerSpec) -> Result<PidNamespace> {
        Ok(if self.spec().host_pid {
            PidNamespace::Host
        } else if self.spec().share_pid {
            PidNamespace::Of(self.0.state.snapshot().pause_pid.ok_or(RuntimeError::SandboxDead)?)
        } else if let Some(target) = &spec.pid_namespace_of {
            PidNamespace::Of(self.ensure_running(target)?)
        } else {
            PidNamespace::Own
        })
    }

    /// Sends a signal to the main process of a container, if it runs. A frozen sandbox is thawed for that.
    ///
    /// # Errors
    /// When the supervisor cannot be reached.
    pub async fn signal(&self, id: &ContainerId, signal: Signal) -> Result<()> {
        self.thaw();
        match self.call(&Request::Signal { id: id.clone(), signal }).await {
            Ok(_) | Err(RuntimeError::SandboxDead) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Changes the requests and limits of a running container.
    ///
    /// # Errors
    /// When it does not run, the memory limit is below what is in use, or the kernel refuses a value.
    pub async fn update(&self, id: &ContainerId, resources: Resources) -> Result<()> {
        let _changing = self.0.changing.lock().await;
        self.ensure_running(id)?;
        self.0.cgroup.child(id.as_str()).resize(resources)
    }

    /// Kills a container if it runs, and removes its status, root file system and cgroup. Its log stays.
    ///
    /// # Errors
    /// When a process does not end or a part cannot be removed. Call it again then.
    pub async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        check(id)?;
        let (this, id) = (self.clone(), id.clone());
        uninterrupted(async move {
            let _changing = this.0.changing.lock().await;
            if this.is_destroyed() {
                return Ok(());
            }
            // First and with a time limit: the supervisor would wait for ever for a process that cannot die.
            let cgroup = this.0.cgroup.child(id.as_str());
            blocking(move || cgroup.empty()).await?;
            match this.change(&Request::Remove { id: id.clone() }).await {
                Err(RuntimeError::SandboxDead) => this.0.state.forget(&id),
                result => result?,
            }
            this.remove_bundle(&id).await
        })
        .await
    }

    pub(super) async fn remove_bundle(&self, id: &ContainerId) -> Result<()> {
        let (dir, cgroup, id) = (self.0.dir.clone(), self.0.cgroup.child(id.as_str()), id.clone());
        blocking(move || cgroup.destroy().and_then(|()| bundle::remove(&dir, &id))).await
    }

    /// The disk space of a container's writable layer. It walks the whole tree.
    ///
    /// # Errors
    /// When there is no such container.
    pub async fn writable_layer(&self, id: &ContainerId) -> Result<DiskUsage> {
        check(id)?;
        let (dir, id) = (self.0.dir.clone(), id.clone());
        blocking(move || bundle::writable_layer(&dir, &id)).await
    }
}

fn check(id: &ContainerId) -> Result<()> {
    if is_valid_name(id.as_str()) {
        Ok(())
    } else {
        Err(RuntimeError::Invalid(format!(
            "container id {:?} is not 1 to 120 letters, digits, '-' and '_'",
            id.as_str()
        )))
    }
}
