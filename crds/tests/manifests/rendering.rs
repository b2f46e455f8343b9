//! Renders the definitions as manifests and as templates of the Helm chart.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;

type Rendered = Result<String, Box<dyn std::error::Error>>;
type Render = fn(&CustomResourceDefinition) -> Rendered;

/// The folders of the files, relative to this crate, and how a definition is rendered in each.
pub(crate) const PLACES: [(&str, Render); 2] =
    [("manifests", manifest), ("../charts/litek8s/templates/crds", template)];

/// A definition as a plain manifest.
pub(crate) fn manifest(definition: &CustomResourceDefinition) -> Rendered {
    Ok(serde_saphyr::to_string(&serde_json::to_value(definition)?)?)
}

/// A definition as a template of the chart. It is upgraded with the chart and may be kept when the chart is
/// uninstalled. Helm never upgrades what is in a chart's `crds` folder.
fn template(definition: &CustomResourceDefinition) -> Rendered {
    let text = manifest(definition)?;
    if text.contains("{{") {
        return Err("a definition has braces that Helm would take for a template".into());
    }
    let (head, tail) = text.split_once("\nmetadata:\n").ok_or("a definition without metadata")?;
    let annotations = "  {{- include \"litek8s.crdAnnotations\" . | nindent 2 }}\n";
    let condition = match (definition.spec.names.kind.as_str(), &definition.metadata.name) {
        ("BgpPeer" | "MeshPeer", Some(name)) => {
            format!(r#""litek8s.installsNewerCrd" (dict "root" . "name" "{name}")"#)
        }
        _ => r#""litek8s.installsCrds" ."#.to_owned(),
    };
    Ok(format!("{{{{- if include {condition} }}}}\n{head}\nmetadata:\n{annotations}{tail}{{{{- end }}}}\n"))
}
