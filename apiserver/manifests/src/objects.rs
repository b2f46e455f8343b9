//! Reads the objects of a manifest, with the decoder of the API server.

use std::io::Read;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use kube::core::{GroupVersionKind, TypeMeta};
use litek8s_machinery::decode::{DecodeError, Limits, from_yaml};
use serde_json::Value;

use crate::exported;
use crate::size::{footprint, shorten};

const MAX_FILE_BYTES: u64 = 16 << 20;
/// The memory that the objects of a text may take: a base, a share for each of its bytes, and a maximum. The decoder
/// limits the aliases of each document, but a text has any number of documents.
const BASE_FOOTPRINT: usize = 4 << 20;
const FOOTPRINT_PER_BYTE: usize = 160;
const MAX_FOOTPRINT: usize = 512 << 20;
/// How much of the input an error quotes.
const QUOTED_BYTES: usize = 200;

/// An object of a manifest.
#[derive(Debug)]
pub struct Object {
    /// Its `apiVersion` and `kind`.
    pub kind: GroupVersionKind,
    /// Its name.
    pub name: String,
    /// All of it, less what tied it to the cluster from which it was exported.
    pub content: Value,
}

impl Object {
    /// The objects of a text, as [`read`] finds them in a file.
    ///
    /// # Errors
    /// When a document is no object.
    pub fn parse_all(text: &str) -> anyhow::Result<Vec<Self>> {
        parse(text)
    }

    /// The contents of a text's documents and lists, before [`object`] has checked them.
    ///
    /// # Errors
    /// When a document is no YAML.
    pub fn contents(text: &str) -> anyhow::Result<Vec<Value>> {
        convert_each(text, Ok)
    }

    /// Whether it is a Namespace or a definition, which other objects need.
    pub fn comes_first(&self) -> bool {
        ["Namespace", "CustomResourceDefinition"].contains(&self.kind.kind.as_str())
    }

    /// Its namespace, if it names one.
    pub fn namespace(&self) -> Option<&str> {
        self.content["metadata"]["namespace"].as_str().filter(|name| !name.is_empty())
    }
}

/// The objects of a file.
///
/// # Errors
/// When it cannot be read, has more than 16 MiB, or has a document that is no object.
pub fn read(path: &Path) -> anyhow::Result<Vec<Object>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() as u64 <= MAX_FILE_BYTES,
        "the file is larger than {} MiB: split it into smaller files",
        MAX_FILE_BYTES >> 20
    );
    parse(&litek8s_daemon::text::decode(&bytes)?)
}

/// The objects of all documents and lists.
fn parse(text: &str) -> anyhow::Result<Vec<Object>> {
    let mut objects = convert_each(text, object)?;
    objects.sort_by_key(|object| !object.comes_first());
    Ok(objects)
}

fn convert_each<T>(text: &str, convert: fn(Value) -> anyhow::Result<T>) -> anyhow::Result<Vec<T>> {
    let limit =
        text.len().saturating_mul(FOOTPRINT_PER_BYTE).saturating_add(BASE_FOOTPRINT).min(MAX_FOOTPRINT);
    let (mut converted, mut taken) = (Vec::new(), 0);
    for (line, document) in documents(&text.replace("\r\n", "\n").replace('\r', "\n")) {
        let mut read = || -> anyhow::Result<Vec<T>> {
            // `jq` prints one JSON value after the other, which is no YAML.
            let stream = serde_json::Deserializer::from_str(&document).into_iter::<Value>();
            let values = match stream.collect::<Result<Vec<_>, _>>() {
                Ok(values) => values,
                Err(_) => vec![from_yaml(document.as_bytes(), &Limits::default()).map_err(explain)?.value],
            };
            taken += values.iter().map(footprint).sum::<usize>();
            ensure!(
                taken <= limit,
                "the objects up to here need more than {} MiB of memory: use fewer YAML aliases, or split the file",
                limit >> 20
            );
            values.into_iter().flat_map(items).filter(|value| !value.is_null()).map(convert).collect()
        };
        converted.extend(read().with_context(|| format!("the document at line {line}"))?);
    }
    Ok(converted)
}

/// The decoder's own messages are those of an API server.
fn explain(error: DecodeError) -> anyhow::Error {
    match error {
        DecodeError::TooLarge { limit } => {
            anyhow!("it has more than {} MiB of YAML: split it with `---`, or write it as JSON", limit >> 20)
        }
        DecodeError::TooDeep { limit } => anyhow!("it is nested more than {limit} levels deep"),
        DecodeError::Malformed(why) => anyhow!(shorten(&why, 2 * QUOTED_BYTES)),
    }
}

/// The items of a list, or else the value itself.
fn items(mut value: Value) -> Vec<Value> {
    let is_list = value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
    match value.get_mut("items").and_then(Value::as_array_mut).filter(|_| is_list) {
        Some(items) => std::mem::take(items),
        None => vec![value],
    }
}

/// The documents that have content, each with the number of its first line.
fn documents(text: &str) -> Vec<(usize, String)> {
    let mut documents = vec![(1, String::new())];
    for (line, number) in text.lines().zip(1..) {
        let is_blank = |rest: &str| rest.is_empty() || rest.starts_with([' ', '\t', '#']);
        match line.strip_prefix("---").filter(|rest| is_blank(rest)) {
            Some(rest) => documents.push((number, format!("{rest}\n"))),
            None => documents.last_mut().into_iter().for_each(|(_, text)| text.extend([line, "\n"])),
        }
    }
    let has_content = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    documents.retain(|(_, text)| text.lines().any(has_content));
    documents
}

/// Reads one object.
///
/// # Errors
/// When it has no kind, or no valid name.
pub fn object(mut content: Value) -> anyhow::Result<Object> {
    exported::detach(&mut content);
    let text = |pointer: &str| {
        let text = content.pointer(pointer).and_then(Value::as_str).filter(|text| !text.is_empty());
        text.map(str::to_owned)
            .with_context(|| format!("the object has no {}", pointer[1..].replace('/', ".")))
    };
    let types = TypeMeta { api_version: text("/apiVersion")?, kind: text("/kind")? };
    let name = text("/metadata/name")?;
    let namespace = content["metadata"]["namespace"].as_str().unwrap_or_default();
    // They become parts of a URL.
    if let Some(bad) =
        [name.as_str(), namespace].into_iter().find(|it| it.contains(['/', '%', '?', '#', ' ']))
    {
        bail!("{:?} is not a valid name", shorten(bad, QUOTED_BYTES));
    }
    Ok(Object { kind: GroupVersionKind::try_from(types)?, name, content })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_and_lists_are_read_as_kubectl_reads_them() {
        let text = "# head\n---\napiVersion: v1\nkind: Pod\nmetadata: {name: a}\nmode: 0644\ntext: |\n  ---\n  x\n\
                    --- # next\n# nothing\n---\n\
                    {\"kind\": \"List\", \"items\": [{\"apiVersion\": \"v1\", \"kind\": \"Namespace\", \"metadata\": {\"name\": \"b\"}}]}\n---\n";
        for text in [text.to_owned(), text.replace('\n', "\r\n"), text.replace('\n', "\r")] {
            let objects = parse(&text).unwrap();
            assert_eq!(objects.iter().map(|object| &object.name).collect::<Vec<_>>(), ["b", "a"]);
            assert_eq!(
                (&objects[1].content["mode"], &objects[1].content["text"]),
                (&420.into(), &"---\nx\n".into())
            );
        }
    }

    #[test]
    fn null_documents_and_streams_of_json_are_read() {
        let json = r#"{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}"#;
        let text = format!("null\n---# next\n{json}\n---\n# none\n~\n---\n{json}\n{json}{json}");
        assert_eq!(parse(&text).unwrap().len(), 4);
    }

    #[test]
    fn aliases_cannot_multiply_a_file() {
        let document = format!("a: &a {}\nb: [{}]\n---\n", "x".repeat(1000), "*a,".repeat(1000));
        assert_eq!(Object::contents(&document).unwrap().len(), 1);
        let error = format!("{:#}", Object::contents(&document.repeat(100)).unwrap_err());
        assert!(error.contains("use fewer YAML aliases"), "{error}");
    }

    #[test]
    fn an_error_quotes_little_of_a_long_value() {
        let long = "ü".repeat(100_000);
        for (text, words) in [
            (format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {long}/a}}"), "is not a valid name"),
            (format!("a: *{long}"), "line 1"),
            (format!("a: {}", long.repeat(16)), "more than 3 MiB"),
        ] {
            let error = format!("{:#}", parse(&text).unwrap_err());
            assert!(error.len() < 500 && error.contains(words), "{error:.600}");
        }
    }

    #[test]
    fn a_mistake_is_reported_with_its_document() {
        let good = "apiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n---\n";
        for (bad, words) in [
            ("apiVersion: v1\nkind: Pod", "the object has no metadata.name"),
            ("replicas: 3", "the object has no apiVersion"),
            ("apiVersion: v1\nkind: Pod\nmetadata: {name: a/status}", "\"a/status\" is not a valid name"),
            ("kind: [Pod", ""),
        ] {
            let error = format!("{:#}", parse(&format!("{good}{bad}")).unwrap_err());
            assert!(error.starts_with(&format!("the document at line 4: {words}")), "{error}");
        }
    }
}
