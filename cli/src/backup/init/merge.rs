//! Decides what the Secret and the recovery file contain, from what exists already. No passphrase is ever dropped, because
//! it may be the only one that opens an older cluster snapshot.

use anyhow::Result;
use litek8s_crds::backup::{PASSWORD_KEY, SNAPSHOT_PASSPHRASE_KEY};

use crate::repository::recovery_file::{RecoveryFile, Values, passphrase_in};

#[derive(Default)]
pub(super) struct Inputs {
    /// The cluster's Secret.
    pub(super) stored: Option<Values>,
    /// This cluster's recovery file.
    pub(super) file: Option<RecoveryFile>,
    /// Used only without a Secret, so that a variable that happens to be set changes no working setup.
    pub(super) environment: Values,
    /// From `--credential`.
    pub(super) given: Values,
    pub(super) new_passphrase: bool,
}

impl Inputs {
    /// The values of the Secret, and the earlier passphrases. `generate` returns a new random secret.
    pub(super) fn merge(
        &self,
        mut generate: impl FnMut() -> Result<String>,
    ) -> Result<(Values, Vec<String>)> {
        let mut secret = self.stored.clone().unwrap_or_else(|| {
            let mut values = self.file.as_ref().map(|file| file.secret.clone()).unwrap_or_default();
            values.extend(self.environment.clone());
            values
        });
        secret.extend(self.given.clone());
        if !secret.contains_key(PASSWORD_KEY) {
            secret.insert(PASSWORD_KEY.to_owned(), generate()?);
        }
        // The cluster stores no snapshot under a passphrase that nodes get.
        let value = |key: &str| secret.get(key).map_or("", |value| value.trim());
        if self.new_passphrase || ["", value(PASSWORD_KEY)].contains(&value(SNAPSHOT_PASSPHRASE_KEY)) {
            secret.insert(SNAPSHOT_PASSPHRASE_KEY.to_owned(), generate()?);
        }
        let of_file = self
            .file
            .iter()
            .flat_map(|file| passphrase_in(&file.secret).into_iter().chain(&file.earlier_passphrases));
        let mut earlier = Vec::new();
        for passphrase in self.stored.iter().filter_map(passphrase_in).chain(of_file) {
            if Some(passphrase) != passphrase_in(&secret) && !earlier.contains(passphrase) {
                earlier.push(passphrase.clone());
            }
        }
        Ok((secret, earlier))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Values {
        let keys = [PASSWORD_KEY, SNAPSHOT_PASSPHRASE_KEY].map(str::to_owned);
        keys.into_iter().zip(text.split(' ').map(str::to_owned)).collect()
    }

    fn file(text: &str, earlier: &[&str]) -> Option<RecoveryFile> {
        Some(RecoveryFile {
            cluster: "c".to_owned(),
            repository: "/backups".to_owned(),
            node: None,
            secret: values(text),
            earlier_passphrases: earlier.iter().map(|it| (*it).to_owned()).collect(),
        })
    }

    /// The password, the passphrase, and after a semicolon the earlier passphrases.
    fn merged(inputs: &Inputs) -> String {
        let mut new = (1..).map(|number| format!("new{number}"));
        let (secret, earlier) = inputs.merge(|| Ok(new.next().unwrap())).unwrap();
        format!("{};{}", Vec::from_iter(secret.into_values()).join(" "), earlier.join(" "))
    }

    #[test]
    fn a_command_that_stopped_after_any_step_continues_with_the_same_secrets() {
        let mut inputs = Inputs::default();
        assert_eq!(merged(&inputs), "new1 new2;");
        inputs.file = file("a b", &[]);
        assert_eq!(merged(&inputs), "a b;");
        inputs.stored = Some(values("a b"));
        assert_eq!(merged(&inputs), "a b;");
    }

    #[test]
    fn a_working_setup_changes_only_on_request() {
        let (stored, environment) = (Some(values("a b")), values("x y"));
        let mut inputs = Inputs { stored, environment, ..Inputs::default() };
        assert_eq!(merged(&inputs), "a b;");
        inputs.new_passphrase = true;
        assert_eq!(merged(&inputs), "a new1;b");
    }

    #[test]
    fn a_setup_without_a_passphrase_of_its_own_gets_one() {
        for stored in ["a", "a a"] {
            let inputs = Inputs { stored: Some(values(stored)), ..Inputs::default() };
            assert_eq!(merged(&inputs), "a new1;a");
        }
    }

    #[test]
    fn an_existing_repository_is_opened_with_the_given_password() {
        let mut inputs = Inputs { environment: values("x"), ..Inputs::default() };
        assert_eq!(merged(&inputs), "x new1;");
        inputs.given = values("z");
        assert_eq!(merged(&inputs), "z new1;");
    }

    #[test]
    fn every_earlier_passphrase_stays_in_the_file() {
        let (stored, file) = (Some(values("a d")), file("a c", &["b", "d"]));
        let mut inputs = Inputs { stored, file, ..Inputs::default() };
        assert_eq!(merged(&inputs), "a d;c b");
        inputs.new_passphrase = true;
        assert_eq!(merged(&inputs), "a new1;d c b");
    }
}
