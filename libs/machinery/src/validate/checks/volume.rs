//! Checks of the volumes that a node makes itself: files from Secrets, ConfigMaps and the downward API, and host paths.

use std::collections::BTreeSet;

use super::Checks;
use super::environment::{FILE_FIELDS, field_ref, resource_ref};
use crate::resource::NameRule;
use crate::validate::{Field, name_errors};

pub(super) const CHECKS: Checks = &[
    ("no-backsteps", no_backsteps),
    ("relative-path", relative_path),
    ("projected-path", projected_path),
    ("file-mode", file_mode),
    ("image-volume", image_volume),
    ("size-limit", size_limit),
    ("downward-files", downward_files),
    ("projections", projections),
    ("token-lifetime", token_lifetime),
    ("trust-bundle", trust_bundle),
    ("template-metadata", template_metadata),
];

/// No component of the path is `..`.
fn no_backsteps(path: Field) {
    if path.str().split('/').any(|component| component == "..") {
        path.invalid("must not contain '..'");
    }
}

/// The path leads down from the folder that it is joined to.
pub(super) fn relative_path(path: Field) {
    if path.str().starts_with('/') {
        path.invalid("must be a relative path");
    }
    no_backsteps(path);
}

/// A file of a projected volume. Names that begin with `..` are reserved for the volume's atomic updates.
fn projected_path(path: Field) {
    relative_path(path);
    if path.str().starts_with("..") && path.str().split('/').next() != Some("..") {
        path.invalid("must not start with '..'");
    }
}

fn file_mode(mode: Field) {
    if mode.int().is_some_and(|mode| !(0..=0o777).contains(&mode)) {
        mode.invalid("must be a number between 0 and 0777 (octal), both inclusive");
    }
}

/// A template may leave the image to an admission webhook; a pod may not.
fn image_volume(volume: Field) {
    if volume.get("image").is_set() {
        volume.get("image.reference").require();
    }
}

fn size_limit(limit: Field) {
    if limit.nanos().is_some_and(|size| size < 0) {
        limit.forbidden("SizeLimit field must be a valid resource quantity");
    }
}

/// kube-apiserver reports the errors of each file as errors of the source.
fn downward_files(source: Field) {
    for file in source.get("items").list().iter().map(|file| source.with(file)) {
        file.get("path").require();
        projected_path(file.get("path"));
        file_mode(file.get("mode"));
        let (field, resource) = (file.get("fieldRef"), file.get("resourceFieldRef"));
        field_ref(field, FILE_FIELDS);
        match (field.is_set(), resource.is_set()) {
            (true, true) => file
                .invalid_as("resource", "fieldRef and resourceFieldRef can not be specified simultaneously"),
            (false, false) => file.required("one of fieldRef and resourceFieldRef is required"),
            (false, true) if resource.get("containerName").require() => resource_ref(resource),
            _ => {}
        }
    }
}

/// Each source of a projected volume is of one kind, and no two write the same file.
fn projections<'v>(volume: Field<'v, '_>) {
    let mut files = BTreeSet::new();
    for source in volume.get("sources").items() {
        if source.entries().filter(|(_, kind)| kind.is_set()).count() > 1 {
            source.forbidden("may not specify more than 1 volume type per source");
        }
        if source.get("serviceAccountToken").is_set() {
            let path = volume.get("path").with(source.get("serviceAccountToken.path").value());
            path.require();
            projected_path(path);
        }
        let mut write = |file: &'v str, shown: &str| {
            if !file.is_empty() && !files.insert(file) {
                volume.invalid_as(if shown.is_empty() { file } else { shown }, "conflicting duplicate paths");
            }
        };
        for kind in ["secret", "configMap", "downwardAPI"].map(|kind| source.get(kind)) {
            kind.get("items").items().for_each(|item| write(item.get("path").str(), kind.get("name").str()));
        }
        for file in [
            "clusterTrustBundle.path",
            "podCertificate.credentialBundlePath",
            "podCertificate.keyPath",
            "podCertificate.certificateChainPath",
        ] {
            write(source.get(file).str(), "");
        }
    }
}

fn token_lifetime(seconds: Field) {
    match seconds.int() {
        Some(..600) => seconds.invalid("may not specify a duration less than 10 minutes"),
        Some(number) if number > 1 << 32 => {
            seconds.invalid("may not specify a duration larger than 2^32 seconds")
        }
        Some(_) | None => {}
    }
}

/// A ClusterTrustBundle is chosen by its name, or by its signer and labels.
fn trust_bundle(source: Field) {
    let (name, signer, selector) =
        (source.get("name"), source.get("signerName"), source.get("labelSelector"));
    match (name.is_set(), signer.is_set()) {
        (true, true) => source.invalid("only one of name and signerName may be used"),
        (false, false) => source.required("either name or signerName must be specified"),
        (false, true) if signer.is_empty() => signer.required("must be a valid signer name"),
        (false, true) => selector.label_selector(),
        (true, false) if name.is_empty() => name.required("must be a valid object name"),
        (true, false) => {
            let own = name.str().rsplit(':').next().unwrap_or_default();
            for detail in name_errors(NameRule::Subdomain, own, false) {
                name.invalid(format!("not a valid clustertrustbundlename: {detail}"));
            }
            if selector.is_set() {
                selector.invalid("labelSelector must be unset if name is specified");
            }
        }
    }
}

/// The template of a claim gives its claims only labels and annotations.
fn template_metadata(metadata: Field) {
    metadata.get("labels").labels();
    metadata.get("annotations").annotations();
    for name in metadata.keys().filter(|name| !matches!(*name, "labels" | "annotations")) {
        metadata.get(name).forbid("cannot be set");
    }
}
