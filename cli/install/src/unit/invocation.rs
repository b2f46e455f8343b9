//! What the unit of another program runs, with its drop-ins and variables (`systemd.exec(5)`). It only reads files.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::Context;
use litek8s_daemon::text;

use super::syntax::{self, Directive};

/// The command of a service, and its environment. No `Debug`: both may have a token.
pub struct Invocation {
    /// The words of `ExecStart`, with variables replaced; an error if only systemd knows them.
    pub words: anyhow::Result<Vec<String>>,
    /// The variables of `Environment`, of `EnvironmentFile` and of `UNIT.env`.
    pub variables: BTreeMap<String, String>,
    /// Why some variables are missing.
    pub errors: Vec<anyhow::Error>,
}

impl Invocation {
    /// Reads `unit` and the `.conf` files in `unit.d`.
    ///
    /// # Errors
    /// When one of those cannot be read.
    pub fn read(unit: &Path) -> anyhow::Result<Self> {
        let mut directives = Vec::new();
        for file in files(unit).with_context(|| format!("{}.d", unit.display()))? {
            directives
                .extend(syntax::directives(&text::read(&file).with_context(|| file.display().to_string())?));
        }
        let (mut variables, mut errors) = (BTreeMap::new(), Vec::new());
        for line in values(&directives, "Environment") {
            match split(line) {
                Ok(words) => variables.extend(words.iter().filter_map(|word| assignment(word))),
                Err(error) => errors.push(error.context("Environment")),
            }
        }
        // A unit that was copied from its machine names the file's former place.
        let beside = unit.with_added_extension("env");
        let name = unit.file_stem().unwrap_or_default().to_string_lossy();
        let named = values(&directives, "EnvironmentFile")
            .map(|path| PathBuf::from(path.trim_start_matches('-').replace("%N", &name)));
        for file in named.filter(|file| *file != beside).chain([beside.clone()]) {
            match text::read(&file) {
                Ok(text) => variables.extend(text.lines().filter_map(assignment)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => errors.push(anyhow::Error::new(error).context(file.display().to_string())),
            }
        }
        let line = values(&directives, "ExecStart").next().context("it has no ExecStart");
        Ok(Self { words: line.and_then(|line| expand(line, &variables)), variables, errors })
    }
}

fn files(unit: &Path) -> io::Result<Vec<PathBuf>> {
    let (folder, mut files) = (unit.with_added_extension("d"), Vec::new());
    if folder.is_dir() {
        files = folder.read_dir()?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        files.retain(|file| file.extension().is_some_and(|extension| extension == "conf"));
        files.sort();
    }
    files.insert(0, unit.to_owned());
    Ok(files)
}

/// The values of a setting after its last empty one, which resets it.
fn values<'a>(directives: &'a [Directive], key: &'a str) -> impl Iterator<Item = &'a str> {
    let reset = directives.iter().rposition(|it| it.key == key && it.value.is_empty());
    let later = directives.iter().skip(reset.map_or(0, |at| at + 1));
    later.filter(move |it| it.key == key).map(|it| it.value.as_str())
}

/// The words, in which `$` stays as it is.
fn split(line: &str) -> anyhow::Result<Vec<String>> {
    syntax::split(&line.replace('$', "$$"))
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn assignment(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=').map(|(name, value)| (name.trim(), value.trim()))?;
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    is_name(name).then(|| (name.to_owned(), unquoted.unwrap_or(value).to_owned()))
}

/// A word `$NAME` becomes several, and `${NAME}` a part of one.
fn expand(line: &str, variables: &BTreeMap<String, String>) -> anyhow::Result<Vec<String>> {
    let value =
        |name: &str| variables.get(name).with_context(|| format!("its variable {name} was not found"));
    let mut words = Vec::new();
    for word in split(line)? {
        if let Some(name) = word.strip_prefix('$').filter(|name| is_name(name)) {
            words.extend(split(&value(name)?.replace('%', "%%"))?);
            continue;
        }
        let (mut expanded, mut rest) = (String::new(), word.as_str());
        while let Some((before, after)) = rest.split_once('$') {
            expanded.push_str(before);
            if let Some((name, after)) = after.strip_prefix('{').and_then(|it| it.split_once('}')) {
                expanded.push_str(value(name)?);
                rest = after;
            } else {
                expanded.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
            }
        }
        words.push(expanded + rest);
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_ins_and_variables_decide_what_runs() {
        let folder = tempfile::tempdir().unwrap();
        let unit = folder.path().join("a.service");
        std::fs::create_dir(unit.with_added_extension("d")).unwrap();
        let first =
            format!("ExecStart=old\nEnvironment=GONE=1\nEnvironmentFile=-{}/%N", folder.path().display());
        for (name, text) in [
            ("a.service", first.as_str()),
            ("a.service.d/2.conf", "ExecStart=\nExecStart=new $FLAGS --name=${NAME}.lan a$b$$ a<5%,b<5%"),
            ("a.service.d/1.conf", "Environment=\nEnvironment=NAME=old \"FLAGS=-a 'b c'\""),
            ("a.service.d/3.conf.bak", "ExecStart="),
            ("a", "# OFF=1\nNAME='pi'"),
            ("a.service.env", "URL=x"),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let read = Invocation::read(&unit).unwrap();
        assert_eq!(read.words.unwrap(), ["new", "-a", "b c", "--name=pi.lan", "a$b$", "a<5%,b<5%"]);
        assert!(expand("a $OTHER", &read.variables).is_err());
        assert_eq!(read.variables.into_keys().collect::<Vec<_>>(), ["FLAGS", "NAME", "URL"]);
    }
}
