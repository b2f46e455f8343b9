//! Decides what the Secret and the recovery file contain, from what exists already. No passphrase is ever dropped, because
//! it may be the only one that opens an older cluster snapshot.

use anyhow::Result;
use litek8s_crds::backup::{PASSWORD_KEY, SNAPSHOT_PASSPHRASE_KEY};
use litek8s_protocol::backup::repository::{S3_KEY_ID, S3_TOKEN};

use crate::repository::recovery_file::{RecoveryFile, Values, passphrase_in};

#[derive(Default)]
pub(super) struct Inputs {
    /// The cluster's Secret for this location.
    pub(super) stored: Option<Values>,
    /// The Secret of the first repository that is in force.
    pub(super) first: Option<Values>,
    /// This cluster's recovery file.
    pub(super) file: Option<RecoveryFile>,
    pub(super) environment: Values,
    /// Whether the command names the repository. Otherwise, a variable that happens to be set changes no Secret.
    pub(super) is_named: bool,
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
        let of_first = |key: &str| Some((key.to_owned(), self.first.as_ref()?.get(key)?.clone()));
        let mut secret = match (&self.stored, &self.first, &self.file) {
            (Some(stored), ..) => stored.clone(),
            // The storage's credentials are not sent to another server.
            (None, Some(_), _) => of_first(PASSWORD_KEY).into_iter().collect(),
            (None, None, file) => file.as_ref().map(|file| file.secret.clone()).unwrap_or_default(),
        };
        let mut new = self.used_variables();
        // A former repository's Secret has the passphrase of its time, which may have been replaced for a reason.
        if self.is_named || !secret.contains_key(SNAPSHOT_PASSPHRASE_KEY) {
            new.extend(of_first(SNAPSHOT_PASSPHRASE_KEY));
        }
        new.extend(self.given.clone());
        // A session token belongs to its key.
        if new.get(S3_KEY_ID).is_some_and(|id| secret.get(S3_KEY_ID) != Some(id)) {
            secret.remove(S3_TOKEN);
        }
        secret.extend(new);
        if !secret.contains_key(PASSWORD_KEY) {
            secret.insert(PASSWORD_KEY.to_owned(), generate()?);
        }
        // The cluster stores no snapshot under a passphrase that nodes get.
        let value = |key: &str| secret.get(key).map_or("", |value| value.trim());
        if self.new_passphrase || ["", value(PASSWORD_KEY)].contains(&value(SNAPSHOT_PASSPHRASE_KEY)) {
            secret.insert(SNAPSHOT_PASSPHRASE_KEY.to_owned(), generate()?);
        }
        let earlier = self.earlier_passphrases(&secret);
        Ok((secret, earlier))
    }

    /// All known passphrases except that of `secret`, the most recent first.
    pub(super) fn earlier_passphrases(&self, secret: &Values) -> Vec<String> {
        let of_file = self
            .file
            .iter()
            .flat_map(|file| passphrase_in(&file.secret).into_iter().chain(&file.earlier_passphrases));
        let mut earlier = Vec::new();
        for passphrase in self.first.iter().chain(&self.stored).filter_map(passphrase_in).chain(of_file) {
            if Some(passphrase) != passphrase_in(secret) && !earlier.contains(passphrase) {
                earlier.push(passphrase.clone());
            }
        }
        earlier
    }

    /// Whether nothing but the first repository's Secret has a password for this location.
    pub(super) fn is_password_borrowed(&self) -> bool {
        self.first.is_some()
            && self.stored.is_none()
            && !self.environment.contains_key(PASSWORD_KEY)
            && !self.given.contains_key(PASSWORD_KEY)
    }

    /// The names of the variables that differ from the Secret, and are not used.
    pub(super) fn ignored_variables(&self) -> Option<String> {
        let stored = self.stored.as_ref().filter(|_| !self.is_named)?;
        let differs = |(key, value): &(&String, &String)| {
            *key != SNAPSHOT_PASSPHRASE_KEY
                && stored.get(*key) != Some(*value)
                && !self.given.contains_key(*key)
        };
        self.environment
            .iter()
            .filter(differs)
            .map(|(key, _)| key.clone())
            .reduce(|all, key| format!("{all}, {key}"))
    }

    fn used_variables(&self) -> Values {
        if self.is_named || self.stored.is_none() { self.environment.clone() } else { Values::new() }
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
            copy: None,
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
    fn new_keys_in_the_environment_are_used_if_the_repository_is_named_and_reported_if_not() {
        let keys = |pairs: &[(&str, &str)]| {
            Values::from_iter(pairs.iter().map(|(a, b)| (a.to_string(), b.to_string())))
        };
        let mut stored = values("a b");
        stored.extend(keys(&[(S3_KEY_ID, "old"), (S3_TOKEN, "token")]));
        let (first, environment) = (Some(stored.clone()), keys(&[(S3_KEY_ID, "new")]));
        let mut inputs = Inputs { stored: Some(stored), first, environment, ..Inputs::default() };
        assert_eq!(
            (&*merged(&inputs), inputs.ignored_variables().as_deref()),
            ("old token a b;", Some(S3_KEY_ID))
        );
        inputs.is_named = true;
        assert_eq!((&*merged(&inputs), inputs.ignored_variables()), ("new a b;", None));
        (inputs.stored, inputs.environment) = (None, Values::new());
        assert_eq!((&*merged(&inputs), inputs.is_password_borrowed()), ("a b;", true));
    }

    #[test]
    fn going_back_to_a_former_repository_keeps_the_current_passphrase() {
        let (stored, first) = (Some(values("a exposed")), Some(values("x current")));
        assert_eq!(
            merged(&Inputs { stored, first, is_named: true, ..Inputs::default() }),
            "a current;exposed"
        );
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
