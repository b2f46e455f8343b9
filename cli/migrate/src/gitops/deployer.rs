//! The kinds that make a controller apply other objects. Pure.

use serde_json::Value;

use crate::json::items;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Deployer {
    Kustomization,
    HelmRelease,
    Application,
    ApplicationSet,
    /// One that is not followed.
    Other,
}

impl Deployer {
    pub(super) fn of(object: &Value) -> Option<Self> {
        Some(match (object["apiVersion"].as_str()?.split_once('/')?.0, object["kind"].as_str()?) {
            ("kustomize.toolkit.fluxcd.io", "Kustomization") => Self::Kustomization,
            ("helm.toolkit.fluxcd.io", "HelmRelease") => Self::HelmRelease,
            ("argoproj.io", "Application") => Self::Application,
            ("argoproj.io", "ApplicationSet") => Self::ApplicationSet,
            ("fluxcd.controlplane.io", "ResourceSet")
            | ("helm.fluxcd.io", "HelmRelease")
            | ("fleet.cattle.io", "GitRepo" | "Bundle" | "HelmOp") => Self::Other,
            _ => return None,
        })
    }
}

/// Argo CD ignores `source` if there are `sources`.
pub(super) fn application_sources(spec: &Value) -> Vec<&Value> {
    let sources: Vec<&Value> = items(&spec["sources"]).collect();
    if sources.is_empty() { Vec::from_iter(spec.get("source")) } else { sources }
}
