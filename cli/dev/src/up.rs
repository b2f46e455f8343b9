//! `dev up` and `dev down` for a cluster in a container. A new cluster that does not come up is removed completely, and
//! the data of an existing one is never removed by `up`.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, anyhow, bail};
use litek8s_daemon::println;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio_util::sync::CancellationToken;

use crate::container::{API_PORT, Container, Found, Spec};
use crate::engine::Engine;
use crate::image::{self, VERSION};
use crate::inputs::Inputs;
use crate::name::ClusterName;
use crate::options::UpOptions;
use crate::progress::Progress;
use crate::record::{self, Connection, Directory, Record};
use crate::relay::Handover;
use crate::words::Words;
use crate::{call, forwarder, ports};

/// The flags that concern the user's machine. All others are passed into the container.
const OWN_FLAGS: [&str; 6] =
    ["engine", "image", "kubeconfig", "merge-kubeconfig", "listen-all", "foreground"];

/// One run of `dev up`.
struct Up<'a> {
    options: &'a UpOptions,
    container: Container,
    directory: Directory,
    progress: Progress,
}

/// Starts a cluster, or repairs a running one.
pub(crate) async fn up(options: &UpOptions, words: Words, stop: &CancellationToken) -> Result<()> {
    let (progress, name) = (Progress::start(), &options.cluster.name);
    let inputs = Inputs::read(options)?;
    options.kubeconfig.as_deref().map(litek8s_daemon::gitignore::add).transpose()?;
    let directory = Directory::of(name)?;
    let container =
        stop.run_until_cancelled(container_for(options, &directory)).await.context("interrupted")??;
    let up = Up { options, container, directory, progress };

    let lock = up.directory.lock()?;
    let found = up.container.find().await?;
    let is_new = found.is_none() && up.container.existing_volumes().await?.is_empty();
    let started = stop.run_until_cancelled(up.start(found, inputs, words)).await;
    let last_line = match started.unwrap_or_else(|| Err(anyhow!("stopped before the cluster was up"))) {
        Ok(line) => line,
        Err(error) if is_new => return Err(up.abandon(error, lock).await),
        Err(error) => return Err(error),
    };
    drop(lock);
    up.progress.say(format!("cluster {name} is up"));
    println!("{last_line}");
    if options.foreground {
        stop.cancelled().await;
        up.container.stop().await?;
    }
    Ok(())
}

/// The cluster's container in the engine of `--engine`, of its record, or in the first one that works.
async fn container_for(options: &UpOptions, directory: &Directory) -> Result<Container> {
    let (cluster, recorded) = (&options.cluster.name, directory.load().map(|record| record.engine));
    let engine = Engine::choose(options.engine.or(recorded)).await?;
    if let Some(other) = recorded.filter(|recorded| *recorded != engine)
        && matches!(Container { engine: other, cluster: cluster.clone() }.find().await, Ok(Some(_)))
    {
        bail!("cluster {cluster} runs in {other}: run `litek8s dev down --name {cluster}` first");
    }
    Ok(Container { engine, cluster: cluster.clone() })
}

impl Up<'_> {
    /// Returns the command with which the user selects the cluster.
    async fn start(&self, found: Option<Found>, inputs: Inputs, words: Words) -> Result<String> {
        let engine = self.container.engine;
        let mut record = Record { engine, ..self.directory.load().unwrap_or_else(|| Record::new(engine)) };
        // From here on, `down` knows where to look.
        self.directory.save(&record)?;
        let spec = self.run_container(found).await?;
        let words =
            words.without(&OWN_FLAGS).with("api-port", API_PORT.to_string()).with_switch("in-container");
        let Handover { kubeconfig, password } =
            self.start_lab(&inputs.upload(&self.container, words).await?, &spec).await?;

        let kubeconfig = from_outside(&kubeconfig, &spec);
        record::write(&self.directory.kubeconfig(), kubeconfig.as_bytes())?;
        if let Some(copy) = &self.options.kubeconfig {
            record.kubeconfig_copy = Some(std::path::absolute(copy)?);
        }
        if let Some(copy) = &record.kubeconfig_copy {
            record::write(copy, kubeconfig.as_bytes())?;
        }
        if self.options.merge_kubeconfig {
            record.merged_into = Some(std::path::absolute(litek8s_command::contexts::default_path()?)?);
        }
        let connection = Some(Connection { spec, password });
        let has_changed = std::mem::replace(&mut record.connection, connection) != record.connection;
        self.directory.save(&record)?;
        if has_changed {
            forwarder::await_exit(&self.directory).await?;
        }
        let name = &self.container.cluster;
        forwarder::start(name, &self.directory).await?;
        // A context that was merged earlier is renewed too, because the API's port may have changed.
        if let Some(path) = &record.merged_into {
            litek8s_command::contexts::merge(&self.directory.kubeconfig(), path, &name.context())?;
        }
        Ok(if self.options.merge_kubeconfig {
            format!("kubectl config use-context {}", name.context())
        } else {
            export(&self.directory.users_kubeconfig(), cfg!(windows))
        })
    }

    /// Keeps a running container that is as wanted, and otherwise creates a new one on the same volumes.
    async fn run_container(&self, found: Option<Found>) -> Result<Spec> {
        let engine = self.container.engine;
        let spec = self.wanted(found.as_ref()).await?;
        if found.as_ref().is_some_and(|found| found.is_running && found.spec == spec) {
            return Ok(spec);
        }
        if found
            .as_ref()
            .is_none_or(|found| found.spec.image_id != spec.image_id || found.spec.version != VERSION)
        {
            image::check_version(engine, &spec.image).await?;
        }
        if found.is_some_and(|found| found.is_running) {
            self.progress
                .say("the image or the ports have changed: restarting the cluster in a new container");
            self.container.stop().await?;
        }
        self.container.remove().await?;
        self.container.create(&spec).await?;
        self.progress.say(format!("{engine} runs {} as the container {}", spec.image, self.container.name()));
        Ok(spec)
    }

    /// Without a flag, a cluster keeps what it has.
    async fn wanted(&self, found: Option<&Found>) -> Result<Spec> {
        let (earlier, reach) = (found.map(|found| &found.spec), self.options.reach);
        let kept = earlier.filter(|spec| spec.version == VERSION).map(|spec| spec.image.clone());
        let image = self.options.image.clone().or(kept).unwrap_or_else(image::default_name);
        let mut spec = Spec {
            version: VERSION.to_owned(),
            image_id: image::ensure_present(self.container.engine, &image, &self.progress).await?,
            image,
            listen_all: reach.listen_all || earlier.is_some_and(|spec| spec.listen_all),
            ..Spec::default()
        };

        // The ports of a running container are in use, but only by itself. Those of stopped clusters stay reserved.
        let held = found.filter(|found| found.is_running).map(|found| &found.spec);
        let own = self.directory.load().and_then(|record| record.connection).map(|it| it.spec);
        let others = Directory::records().into_iter().filter_map(|record| Some(record.connection?.spec));
        let others = others.filter(|spec| Some(spec) != own.as_ref());
        let mut reserved: Vec<u16> = others.flat_map(|spec| [spec.api_port, spec.relay_port]).collect();
        spec.api_port = match (reach.api_port, held) {
            (Some(port), _) if held.is_none_or(|held| held.api_port != port) => {
                expect_free(spec.address(), port).await?;
                port
            }
            (_, Some(held)) => held.api_port,
            (_, None) => ports::choose(spec.address(), earlier.map(|it| it.api_port), &reserved).await?,
        };
        reserved.push(spec.api_port);
        spec.relay_port = match held {
            Some(held) => held.relay_port,
            None => ports::choose(Ipv4Addr::LOCALHOST, earlier.map(|it| it.relay_port), &reserved).await?,
        };
        Ok(spec)
    }

    /// Runs `dev up` in the container, and shows its progress with this command's clock.
    async fn start_lab(&self, words: &Words, spec: &Spec) -> Result<Handover> {
        let mut command = self.container.litek8s(&[], &words.arguments());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("there is no pipe")?).lines();
        let reading = async {
            let (mut handover, mut rest) = (None::<Handover>, String::new());
            while let Some(line) = lines.next_line().await? {
                if let Some(text) = Progress::text_of(&line) {
                    self.progress.say(from_outside(text, spec));
                } else if line.starts_with('{') {
                    handover = serde_json::from_str(&line).ok();
                } else {
                    rest.extend([line.as_str(), "\n"]);
                }
            }
            std::io::Result::Ok((handover, rest))
        };
        let ((handover, rest), mut output) = tokio::try_join!(reading, child.wait_with_output())?;
        // If Docker cannot start the command, it says why on standard output.
        output.stderr.extend(rest.bytes());
        self.container.engine.expect_success(&output)?;
        handover.context("the container did not hand over the cluster's kubeconfig")
    }

    /// Removes a new cluster that has failed, and returns the error with what became of it.
    async fn abandon(&self, error: anyhow::Error, lock: std::fs::File) -> anyhow::Error {
        let (mut text, path) = (format!("{error:#}"), self.directory.failure_log());
        if self.container.logs().await.is_ok_and(|logs| record::write(&path, logs.as_bytes()).is_ok()) {
            text += &format!("\nthe cluster's logs are in {}", path.display());
        }
        if let Err(error) = remove(&self.container, &self.directory, lock).await {
            let name = &self.container.cluster;
            text += &format!("\nfailed to clean up; run `litek8s dev down --name {name}`: {error:#}");
        }
        anyhow!(text)
    }
}

/// Stops a cluster and deletes all of its data. A missing cluster is no error.
pub(crate) async fn down(name: &ClusterName) -> Result<()> {
    let (progress, directory) = (Progress::start(), Directory::of(name)?);
    let container = call::locate(name, &directory).await?;
    record::remove_file(&directory.failure_log())?;
    if remove(&container, &directory, directory.lock()?).await? {
        progress.say(format!("cluster {name} is gone"));
    } else {
        progress.say(format!("there is no cluster {name} in {}{}", container.engine, call::sudo_hint()));
    }
    Ok(())
}

/// Returns whether the engine had anything of the cluster.
async fn remove(container: &Container, directory: &Directory, lock: std::fs::File) -> Result<bool> {
    let existed = container.remove_with_data().await?;
    directory.forget(&container.cluster)?;
    forwarder::await_exit(directory).await?;
    // Windows does not remove a directory with an open file.
    drop(lock);
    directory.remove()?;
    Ok(existed)
}

async fn expect_free(address: Ipv4Addr, port: u16) -> Result<()> {
    // Other errors need not apply to the engine, which may use privileged ports.
    if ports::listen(address, port).await.is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
        bail!("another program uses port {port}: choose another --api-port, or leave that flag out");
    }
    Ok(())
}

/// Replaces the API's URL inside the container by the one on this machine.
fn from_outside(text: &str, spec: &Spec) -> String {
    text.replace(&format!("https://127.0.0.1:{API_PORT}"), &spec.server())
}

/// The command that sets `KUBECONFIG`, for PowerShell or for a POSIX shell.
fn export(path: &Path, is_powershell: bool) -> String {
    let path = path.display().to_string();
    if is_powershell {
        format!("$env:KUBECONFIG = '{}'", path.replace('\'', "''"))
    } else {
        // Only a NUL byte cannot be quoted, and a file's path has none.
        format!("export KUBECONFIG={}", shlex::try_quote(&path).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_command_survives_spaces_and_quotes_in_the_path() {
        assert_eq!(export(Path::new("/a/.b/c"), false), "export KUBECONFIG=/a/.b/c");
        assert_eq!(export(Path::new("/O'Hara/A B"), false), r#"export KUBECONFIG="/O'Hara/A B""#);
        assert_eq!(export(Path::new(r"C:\O'Hara\$x"), true), r"$env:KUBECONFIG = 'C:\O''Hara\$x'");
    }
}
