//! Collects rendered objects, and reports what could not be read. It judges no object.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::ensure;
use k8s_openapi::ByteString;
use litek8s_manifests::{Object, footprint};
use serde::Deserialize;
use serde_json::{Value, json};

use super::deployer::Deployer;
use super::programs::{Programs, without_credentials};
use super::repository::{self, Repository};
use super::sources::{ANY_TREE, MAX_HELD_BYTES, Sources};
use crate::item::{Item, subject};
use crate::json::{any_string, merge, text};
use crate::report::{Cause, Finding, Judgement, NOT_RENDERED_PREFIX, Report};
use crate::server::Discovery;
use crate::variables::{self, Variables};

/// Of an application. No object has a longer name.
pub(super) const MAX_NAME_BYTES: usize = 253;

/// Where objects come from.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) repository: Rc<Repository>,
    pub(super) application: Option<String>,
    /// The file or folder to edit.
    pub(super) location: Option<String>,
    /// For the objects that name none.
    pub(super) namespace: Option<String>,
    /// The same for all that one file has led to.
    pub(super) tree: usize,
    /// How many deployers have led here.
    pub(super) depth: usize,
    /// As in [`Item`].
    pub(super) is_partial: bool,
    pub(super) is_lenient: bool,
}

impl Origin {
    pub(super) fn new(repository: Rc<Repository>) -> Self {
        let (application, location, namespace) = (None, None, None);
        Self {
            repository,
            application,
            location,
            namespace,
            tree: ANY_TREE,
            depth: 0,
            is_partial: false,
            is_lenient: false,
        }
    }

    pub(super) fn at(&self, path: &Path) -> Self {
        Self { location: Some(self.repository.name(path)), ..self.clone() }
    }

    pub(super) fn subject(&self, object: &Object) -> String {
        subject(object) + &self.location.as_ref().map(|it| format!(" in {it}")).unwrap_or_default()
    }

    pub(super) fn item(&self, object: &Object) -> Item {
        let mut item = Item::new(object);
        (item.subject, item.application) = (self.subject(object), self.application.clone());
        (item.is_partial, item.is_lenient) = (self.is_partial, self.is_lenient);
        item
    }
}

pub(super) struct Renderer<'a> {
    pub(super) programs: Programs,
    pub(super) discovery: Discovery,
    pub(super) report: &'a mut Report,
    pub(super) sources: Sources,
    pub(super) items: Vec<Item>,
    /// The deployers that are still to be followed: HelmReleases of published charts, and the others.
    pub(super) releases: Vec<(Object, Origin)>,
    pub(super) pending: Vec<(Object, Origin)>,
    /// The files that were rendered, or were an input.
    pub(super) used: BTreeSet<PathBuf>,
    /// The values of `--values`, by the folder of their chart.
    pub(super) given_values: BTreeMap<PathBuf, Value>,
    /// Counts of trees, of followed deployers, and of what was left out.
    pub(super) trees: usize,
    pub(super) deployed: usize,
    pub(super) gaps: usize,
    /// The memory of the items, the deployers and the findings, in bytes.
    held: usize,
    /// The hashes of all objects. They also end the cycle of a deployer that applies itself.
    emitted: BTreeSet<u64>,
    hasher: RandomState,
}

impl<'a> Renderer<'a> {
    pub(super) fn new(programs: Programs, discovery: Discovery, report: &'a mut Report) -> Self {
        Self {
            programs,
            discovery,
            report,
            sources: Sources::default(),
            items: Vec::new(),
            releases: Vec::new(),
            pending: Vec::new(),
            used: BTreeSet::new(),
            given_values: BTreeMap::new(),
            held: 0,
            trees: ANY_TREE,
            deployed: 0,
            gaps: 0,
            emitted: BTreeSet::new(),
            hasher: RandomState::new(),
        }
    }

    /// Fails after an interrupt, and once too much was rendered. From then on, objects and findings are dropped.
    pub(super) fn ensure_going(&self) -> anyhow::Result<()> {
        ensure!(
            self.has_room(),
            "the rendered objects need more than {} MiB of memory: check a subdirectory",
            MAX_HELD_BYTES >> 20
        );
        self.programs.ensure_running()
    }

    fn has_room(&self) -> bool {
        self.held + self.sources.held <= MAX_HELD_BYTES
    }

    pub(super) fn add_item(&mut self, item: Item) {
        self.held += item.footprint();
        self.items.push(item);
    }

    fn add_finding(&mut self, finding: Finding, origin: &Origin) {
        self.gaps += 1;
        if self.has_room() {
            let finding = finding.of(origin.application.as_deref());
            self.held += finding.footprint();
            self.report.add(finding);
        }
    }

    /// Reports what is known of something that is not rendered.
    pub(super) fn advise(&mut self, origin: &Origin, subject: &str, (verdict, advice): Judgement) {
        self.add_finding(Finding::new(verdict, subject, advice), origin);
    }

    pub(super) fn unchecked(&mut self, origin: &Origin, cause: Cause, subject: &str, advice: &str) {
        let finding = Finding::unchecked(cause, without_credentials(subject), without_credentials(advice));
        self.add_finding(finding, origin);
    }

    pub(super) fn unrendered(&mut self, origin: &Origin, subject: &str, error: &anyhow::Error) {
        self.unchecked(origin, Cause::NotRendered, subject, &format!("{NOT_RENDERED_PREFIX}{error:#}"));
    }

    /// Whether the text is encrypted, which is then reported.
    pub(super) fn report_encrypted(&mut self, text: &str, subject: &str, origin: &Origin) -> bool {
        let Some(program) = repository::encryption(text) else { return false };
        self.unchecked(
            origin,
            Cause::Encrypted,
            subject,
            &format!("it is encrypted with {program}, and was not read"),
        );
        true
    }

    pub(super) fn emit_file(&mut self, file: &Path, origin: &Origin) {
        self.used.insert(file.to_owned());
        let (subject, origin) = (origin.repository.name(file), origin.at(file));
        let emitted = repository::read(file).and_then(|text| {
            if self.report_encrypted(&text, &subject, &origin) && !repository::is_manifest(&text) {
                return Ok(());
            }
            self.emit_text(&text, &Variables::default(), &origin)
        });
        if let Err(error) = emitted {
            self.unchecked(&origin, Cause::NoManifest, &subject, &format!("{error:#}"));
        }
    }

    /// Variables are substituted in the text, where they can become numbers.
    pub(super) fn emit_text(
        &mut self,
        text: &str,
        variables: &Variables,
        origin: &Origin,
    ) -> anyhow::Result<()> {
        if variables.is_empty() {
            Object::contents(text)?.into_iter().for_each(|value| self.emit(value, origin));
            return Ok(());
        }
        let is_exempt = |object: &Value| {
            let key = "kustomize.toolkit.fluxcd.io/substitute";
            ["labels", "annotations"].into_iter().any(|it| object["metadata"][it][key] == "disabled")
        };
        let (mut result, mut added) = (Ok(()), 0);
        for document in text.split("\n---\n") {
            self.ensure_going()?;
            let values = match Object::contents(document) {
                Ok(values) if !document.contains('$') || values.iter().any(is_exempt) => Ok(values),
                _ => variables.substitute(document, &mut added).and_then(|text| Object::contents(&text)),
            };
            variables::ensure_within_limit(added)?;
            result = result.and(values.map(|all| all.into_iter().for_each(|value| self.emit(value, origin))));
        }
        result
    }

    pub(super) fn emit(&mut self, mut content: Value, origin: &Origin) {
        if !self.has_room() {
            return;
        }
        self.complete_metadata(&mut content, origin);
        self.sources.insert(origin.tree, &content);
        let is_encrypted = has_ciphertext(&content);
        // Its file has been reported.
        if is_encrypted && content.get("sops").is_some() {
            return;
        }
        let object = match litek8s_manifests::object(content) {
            Ok(object) => object,
            Err(error) => {
                let subject = origin.location.as_deref().unwrap_or("a document");
                return self.unchecked(origin, Cause::NoManifest, subject, &format!("{error:#}"));
            }
        };
        if is_encrypted || object.kind.kind == "SealedSecret" {
            let advice = "its data is encrypted, and was not read";
            return self.unchecked(origin, Cause::Encrypted, &origin.subject(&object), advice);
        }
        // Another tree may be another cluster, with its own variables and files to edit. Argo CD's objects say all themselves.
        let deployer = Deployer::of(&object.content);
        let is_argo = matches!(deployer, Some(Deployer::Application | Deployer::ApplicationSet));
        let tree = if is_argo { ANY_TREE } else { origin.tree };
        if !self.emitted.insert(self.hasher.hash_one((tree, origin.is_partial, &object.content))) {
            return;
        }
        // A chart of the repository must be used before its own turn comes.
        let is_local = object.content["spec"]["chart"]["spec"]["sourceRef"]["kind"] == "GitRepository";
        let queue = match deployer {
            None => return self.add_item(origin.item(&object)),
            Some(Deployer::HelmRelease) if !is_local => &mut self.releases,
            Some(_) => &mut self.pending,
        };
        self.held +=
            footprint(&object.content) + object.name.len() + origin.namespace.as_ref().map_or(0, String::len);
        queue.push((object, origin.clone()));
    }

    fn complete_metadata(&self, content: &mut Value, origin: &Origin) {
        let (metadata, mut added) = (&content["metadata"], json!({}));
        if let (None, Some(prefix)) = (text(&metadata["name"]), text(&metadata["generateName"])) {
            added["name"] = format!("{prefix}x").into();
        }
        let is_namespaced =
            text(&content["kind"]).is_some_and(|it| !self.discovery.cluster_kinds.contains(it));
        if let (None, Some(namespace), true) =
            (text(&metadata["namespace"]), &origin.namespace, is_namespaced)
        {
            added["namespace"] = namespace.as_str().into();
        }
        merge(content, &json!({"metadata": added}));
    }
}

/// A generator puts an encrypted file into a Secret as base64.
fn has_ciphertext(object: &Value) -> bool {
    let is_encrypted = |text: &str| repository::encryption(text).is_some();
    let encoded = &object[if object["kind"] == "Secret" { "data" } else { "binaryData" }];
    let mut files =
        encoded.as_object().into_iter().flatten().filter_map(|(_, it)| ByteString::deserialize(it).ok());
    any_string(object, &is_encrypted) || files.any(|file| is_encrypted(&String::from_utf8_lossy(&file.0)))
}
