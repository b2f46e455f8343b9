//! A seed decides in which order the repository is damaged, the claim is deleted and the server is restored, while a client
//! writes to PostgreSQL. Whenever the status says that the claim's last backup is verified, that backup is restored, and
//! must have every row that was acknowledged before it began.
//!
//! `LITEK8S_BACKUP_SEED=7` (or `random`) chooses other steps. The names of pack files are random, so a seed does not repeat
//! which data is damaged.

mod long {
    use std::collections::BTreeMap;
    use std::fs;
    use std::os::unix::fs::FileExt;
    use std::path::PathBuf;
    use std::process::Command;
    use std::time::Duration;

    use anyhow::{Context, Result, bail, ensure};
    use litek8s_compat::{Cluster, within};
    use litek8s_lab::{Member, Role, Runtime};
    use serde_json::Value;
    use tempfile::TempDir;

    use crate::containers::NODE;
    use crate::soak::Random;

    const DATABASE: &str = include_str!("backup_status.yaml");
    const ROUNDS: usize = 2;
    const TIMEOUT: Duration = Duration::from_secs(300);

    #[derive(Debug, Clone, Copy)]
    enum Step {
        FlipByte,
        TruncatePack,
        DeletePack,
        DeleteClaim,
        RestoreServer,
    }

    #[tokio::test]
    async fn a_backup_that_the_status_calls_verified_restores_every_acknowledged_row() -> Result<()> {
        let seed = litek8s_compat::seed("LITEK8S_BACKUP_SEED", 1)?;
        println!("LITEK8S_BACKUP_SEED={seed}");
        let cluster = Cluster::with_pods("bkseeded", 1, Runtime::Auto, &["postgres"]).await?;
        let mut test = Test::start(cluster, Random(seed))?;
        for _ in 0..ROUNDS {
            let mut steps = vec![
                Step::FlipByte,
                Step::TruncatePack,
                Step::DeletePack,
                Step::DeleteClaim,
                Step::RestoreServer,
            ];
            while !steps.is_empty() {
                let step = steps.swap_remove(test.below(steps.len())?);
                println!("== {step:?}");
                test.take(step)
                    .await
                    .and_then(|()| test.test_the_status())
                    .with_context(|| format!("{step:?}"))?;
            }
        }
        // A status that never trusts anything would pass the rest.
        let last = test.back_up_until_verified("/claims/default~1db")?;
        test.restore(&last)?;
        test.cluster.passed()
    }

    /// The rows that the client knows to be committed: how many, and their checksum.
    #[derive(Debug, Clone, Default)]
    struct Acknowledged(u64, String);

    struct Test {
        cluster: Cluster,
        random: Random,
        /// Has the recovery file.
        home: TempDir,
        repository: PathBuf,
        /// By the ID of a backup: the rows from before it began.
        backups: BTreeMap<String, Acknowledged>,
    }

    impl Test {
        fn start(cluster: Cluster, random: Random) -> Result<Self> {
            let repository = cluster.lab.state_dir(&NODE).join("repository");
            cluster.kubectl.apply(DATABASE)?;
            let mut test =
                Self { cluster, random, home: tempfile::tempdir()?, repository, backups: BTreeMap::new() };
            test.back_up(&format!("backup init {} --node {NODE}", test.repository.display()))??;
            // Only the test starts backups, so that it knows the rows of each.
            let patch = r#"{"spec": {"suspend": true, "freezeTimeoutSeconds": 120}}"#;
            test.cluster.kubectl.ok(&["patch", "backupconfig/default", "--type=merge", "--patch", patch])?;
            Ok(test)
        }

        async fn take(&mut self, step: Step) -> Result<()> {
            match step {
                Step::FlipByte => self.damage(|pack, offset| {
                    let mut byte = [0];
                    pack.read_exact_at(&mut byte, offset)?;
                    pack.write_all_at(&[!byte[0]], offset)
                }),
                Step::TruncatePack => self.damage(fs::File::set_len),
                Step::DeletePack => {
                    fs::remove_file(self.choose_pack()?)?;
                    self.let_it_look()
                }
                Step::DeleteClaim => {
                    let id = self.back_up_until_verified("/claims/default~1db")?;
                    self.cluster.kubectl.ok(&["delete", "statefulset/db", "pvc/db", "--timeout=3m"])?;
                    self.restore(&id)
                }
                Step::RestoreServer => {
                    let (id, rows) = (self.back_up_until_verified("/server")?, self.acknowledged()?);
                    let lab = &self.cluster.lab;
                    let data = lab.data_dir(&Member::Server);
                    lab.kill(Role::Apiserver, &Member::Server)?;
                    fs::remove_dir_all(&data)?;
                    let data = data.display();
                    self.litek8s(&format!(
                        "restore cluster --point {id} --data-dir {data} --node-name server --yes"
                    ))?;
                    lab.revive().await?;
                    within(TIMEOUT, "the confirmation", || self.litek8s("restore confirm --yes"))?;
                    self.check_rows(&rows)
                }
            }
        }

        fn damage(&mut self, change: impl Fn(&fs::File, u64) -> std::io::Result<()>) -> Result<()> {
            let pack = fs::File::options().read(true).write(true).open(self.choose_pack()?)?;
            change(&pack, self.random.below(pack.metadata()?.len()))?;
            self.let_it_look()
        }

        /// The larger ones have the data that most backups share.
        fn choose_pack(&mut self) -> Result<PathBuf> {
            let mut packs = Vec::new();
            for directory in fs::read_dir(self.repository.join("data"))? {
                for pack in fs::read_dir(directory?.path())? {
                    let pack = pack?;
                    packs.push((std::cmp::Reverse(pack.metadata()?.len()), pack.path()));
                }
            }
            packs.sort();
            let among = if self.random.below(2) == 0 { packs.len().min(3) } else { packs.len() };
            let index = self.below(among)?;
            Ok(packs.swap_remove(index).1)
        }

        /// No status can know of damage before something has read the repository. Either command may fail because of it.
        fn let_it_look(&mut self) -> Result<()> {
            let command = if self.random.below(3) == 0 { "backup check --read-data" } else { "backup run" };
            self.back_up(command).map(drop)
        }

        fn test_the_status(&mut self) -> Result<()> {
            match self.verified("/claims/default~1db")? {
                Some(id) => self.restore(&id),
                None => Ok(()),
            }
        }

        /// The last backup of the task at that pointer of the status, if it is backed up and verified.
        fn verified(&self, pointer: &str) -> Result<Option<String>> {
            let task = self.settled_status()?.pointer(pointer).cloned().unwrap_or_default();
            let last = &task["lastBackup"]["snapshot"];
            println!("{pointer}: {} as {last}, verified: {}", task["state"], task["verified"]["snapshot"]);
            // The repository is on the node's only disk.
            let intact = if pointer == "/server" { "BackedUp" } else { "SameDisk" };
            let is_verified = task["state"] == intact && task["verified"]["snapshot"] == *last;
            Ok(last.as_str().filter(|_| is_verified).map(str::to_owned))
        }

        fn back_up_until_verified(&mut self, pointer: &str) -> Result<String> {
            for _ in 0..2 {
                drop(self.back_up("backup run")?);
                if let Some(id) = self.verified(pointer)? {
                    return Ok(id);
                }
            }
            bail!("two runs have not led to a verified backup: {:#}", self.settled_status()?)
        }

        /// Runs a command that may take a backup, and returns its result.
        fn back_up(&mut self, command: &str) -> Result<Result<()>> {
            let rows = self.acknowledged()?;
            let result = self.litek8s(command);
            if let Some(id) =
                self.settled_status()?["claims"]["default/db"]["lastBackup"]["snapshot"].as_str()
            {
                self.backups.entry(id.to_owned()).or_insert(rows);
            }
            Ok(result)
        }

        fn restore(&self, id: &str) -> Result<()> {
            let pod = || self.cluster.pod("db-0").get("{.metadata.uid}");
            let before = pod().unwrap_or_default();
            self.litek8s(&format!("restore claim default/db --point {id} --yes"))?;
            self.cluster.kubectl.apply(DATABASE)?;
            within(TIMEOUT, "another pod", || {
                ensure!(pod()? != before);
                Ok(())
            })?;
            self.check_rows(
                self.backups.get(id).with_context(|| format!("the test did not take the backup {id}"))?,
            )
        }

        fn check_rows(&self, rows: &Acknowledged) -> Result<()> {
            self.acknowledged()?;
            ensure!(
                self.checksum(rows.0)? == rows.1,
                "the database lacks some of the {} acknowledged rows",
                rows.0
            );
            println!("the database has all {} acknowledged rows", rows.0);
            Ok(())
        }

        fn acknowledged(&self) -> Result<Acknowledged> {
            within(TIMEOUT, "an acknowledged row", || {
                let count = self.cluster.pod("db-0").shell("tail -n 1 /tmp/acknowledged")?.trim().parse()?;
                Ok(Acknowledged(count, self.checksum(count)?))
            })
        }

        fn checksum(&self, count: u64) -> Result<String> {
            let query =
                format!("select md5(string_agg(filler, '' order by id)) from rows where id <= {count}");
            self.cluster.pod("db-0").shell(&format!("psql -Atc \"{query}\""))
        }

        fn settled_status(&self) -> Result<Value> {
            within(TIMEOUT, "the end of all jobs", || {
                let mut config = self.cluster.api().get(&["backupconfig/default"])?;
                let text = config["status"].to_string();
                ensure!(config["status"]["observedGeneration"] == config["metadata"]["generation"], "{text}");
                ensure!(!text.contains(r#""job":"#) && !text.contains(r#""pending":"#), "{text}");
                Ok(config["status"].take())
            })
        }

        fn litek8s(&self, line: &str) -> Result<()> {
            let mut command = Command::new(self.cluster.program());
            command
                .args(line.split(' '))
                .current_dir(&self.home)
                .env("KUBECONFIG", self.cluster.lab.kubeconfig());
            let output = command.output()?;
            let text = String::from_utf8([output.stdout, output.stderr].concat())?;
            println!("$ litek8s {line}\n{text}");
            ensure!(output.status.success(), "litek8s {line}: {text}");
            Ok(())
        }

        fn below(&mut self, count: usize) -> Result<usize> {
            Ok(self.random.below(count.try_into()?).try_into()?)
        }
    }
}
