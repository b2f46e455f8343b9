//! The files of a projected volume, as a pure function of the pod and of what the API has said.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{KeyToPath, Pod, ProjectedVolumeSource, VolumeProjection};
use litek8s_volume::atomic::{Payload, ProjectedFile};

use crate::objects::{FetchError, Kind, Reference, Sources, Token, TokenSpec};
use crate::pod::{PodContext, downward, fs_group, pod_spec};

/// The most bytes in one volume. A source has at most 1 MiB, but `items` can repeat it without end.
const MAX_SIZE: usize = 32 << 20;

/// What projected volumes are made of, besides the pod.
#[derive(Clone, Default)]
pub(super) struct Inputs {
    pub(super) sources: Sources,
    /// By [`TokenSpec::key`].
    pub(super) tokens: BTreeMap<String, Token>,
    /// Why the last request for a token failed.
    pub(super) token_error: Option<FetchError>,
}

/// The use of a ConfigMap or a Secret in a volume.
pub(super) struct KeySource<'a> {
    pub(super) reference: Reference,
    items: &'a [KeyToPath],
    optional: Option<bool>,
}

pub(super) fn key_source(projection: &VolumeProjection) -> Option<KeySource<'_>> {
    let (reference, items, optional) = match (&projection.config_map, &projection.secret) {
        (Some(source), _) => (Reference::config_map(&source.name), &source.items, source.optional),
        (_, Some(source)) => (Reference::secret(&source.name), &source.items, source.optional),
        (None, None) => return None,
    };
    Some(KeySource { reference, items: items.as_deref().unwrap_or_default(), optional })
}

/// The files of `volume`. Of two with one path, the later wins.
pub(super) fn payload(
    volume: &ProjectedVolumeSource,
    pod: &Pod,
    context: &PodContext,
    inputs: &Inputs,
) -> Result<Payload, String> {
    let mut files = Files { volume, payload: Payload::new(), size: 0 };
    for projection in volume.sources.iter().flatten() {
        if let Some(source) = key_source(projection) {
            files.add_keys(&source, &inputs.sources)?;
        }
        for item in projection.downward_api.iter().filter_map(|source| source.items.as_ref()).flatten() {
            let value = match (&item.field_ref, &item.resource_field_ref) {
                (Some(field), _) => downward::field(pod, context, &field.field_path)?,
                (_, Some(resource)) => downward::resource(pod, context, None, resource)?,
                (None, None) => String::new(),
            };
            files.add(&item.path, value.as_bytes(), item.mode, item.user)?;
        }
        if let Some(source) = &projection.service_account_token {
            let missing =
                || inputs.token_error.clone().unwrap_or_else(|| FetchError::timeout("token")).to_string();
            let token = inputs.tokens.get(&TokenSpec::of(source).key()).ok_or_else(missing)?;
            // Where it is known who needs the token, nobody else gets it.
            let owner = source.user.or(volume.default_user).or_else(|| common_user(pod));
            let mode = (owner.is_some() || fs_group(pod).is_some()).then_some(0o600);
            files.add(&source.path, token.value.as_bytes(), mode, owner)?;
        }
    }
    Ok(files.payload)
}

/// The `runAsUser` of all containers, if they have the same.
fn common_user(pod: &Pod) -> Option<i64> {
    let spec = pod_spec(pod);
    let default = spec.security_context.as_ref().and_then(|context| context.run_as_user);
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let users =
        containers.map(|one| one.security_context.as_ref().and_then(|own| own.run_as_user).or(default));
    users.reduce(|first, second| first.filter(|_| first == second)).flatten()
}

struct Files<'a> {
    volume: &'a ProjectedVolumeSource,
    payload: Payload,
    size: usize,
}

impl Files<'_> {
    fn add(&mut self, path: &str, data: &[u8], mode: Option<i32>, user: Option<i64>) -> Result<(), String> {
        self.size += data.len();
        if self.size > MAX_SIZE {
            return Err(format!("its files are larger than {} MiB", MAX_SIZE >> 20));
        }
        let mode = mode.or(self.volume.default_mode).map_or(0o644, i32::cast_unsigned);
        let owner = user.or(self.volume.default_user).and_then(|user| u32::try_from(user).ok());
        self.payload.insert(path.to_owned(), ProjectedFile { data: data.to_vec(), mode, owner });
        Ok(())
    }

    fn add_keys(&mut self, wanted: &KeySource<'_>, sources: &Sources) -> Result<(), String> {
        let Some(source) = sources.require(&wanted.reference, wanted.optional)? else { return Ok(()) };
        let values = source.files();
        if wanted.items.is_empty() {
            return values.into_iter().try_for_each(|(key, value)| self.add(key, value, None, None));
        }
        for KeyToPath { key, path, mode, user } in wanted.items {
            match (values.get(key.as_str()), wanted.reference.kind) {
                (Some(value), _) => self.add(path, value, *mode, *user)?,
                (None, _) if wanted.optional == Some(true) => {}
                (None, Kind::Secret) => return Err(format!("references non-existent secret key: {key}")),
                (None, Kind::ConfigMap) => {
                    return Err(format!("configmap references non-existent config key: {key}"));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::{context, parse, pod, sources};
    use crate::volumes::VolumeSource;

    /// The files as `PATH MODE OWNER CONTENT`.
    fn files(spec: Value, mut volume: Value) -> Result<Vec<String>, String> {
        volume["name"] = json!("v");
        let volume = parse(volume);
        let Ok(VolumeSource::Projected(volume)) = VolumeSource::of(&volume) else { panic!("not projected") };
        let tokens = [("3600/".to_owned(), Token::new("jwt".to_owned(), 0, 3600))].into();
        let inputs = Inputs { sources: sources(), tokens, token_error: None };
        let line = |(path, file): (String, ProjectedFile)| {
            format!("{path} {:o} {} {}", file.mode, file.owner.unwrap_or(0), file.data.escape_ascii())
        };
        Ok(payload(&volume, &pod(spec), &context(), &inputs)?.into_iter().map(line).collect())
    }

    #[test]
    fn every_key_is_a_file_unless_items_choose() {
        let all = files(json!({}), json!({"configMap": {"name": "settings"}})).unwrap();
        assert_eq!(all, ["a 644 0 1", "b 644 0 $(a)", "dump.bin 644 0 \\xde\\xca\\x00"]);
        let items =
            json!([{"key": "password", "path": "x/y"}, {"key": "password", "path": "z", "mode": 0o400}]);
        let volume = json!({"secret": {"secretName": "login", "defaultMode": 0o440, "items": items}});
        assert_eq!(files(json!({}), volume).unwrap(), ["x/y 440 0 hunter2", "z 400 0 hunter2"]);
    }

    #[test]
    fn what_is_missing_is_an_error_unless_it_is_optional() {
        let items = json!([{"key": "none", "path": "p"}]);
        let cases = [
            (json!({"name": "absent"}), r#"configmap "absent" not found"#),
            (
                json!({"name": "settings", "items": items}),
                "configmap references non-existent config key: none",
            ),
        ];
        for (mut source, message) in cases {
            assert_eq!(files(json!({}), json!({"configMap": source})).unwrap_err(), message);
            source["optional"] = json!(true);
            assert!(files(json!({}), json!({"configMap": source})).unwrap().is_empty());
        }
        // Without an answer, an optional source is not known to be absent.
        assert!(files(json!({}), json!({"configMap": {"name": "unanswered", "optional": true}})).is_err());
    }

    #[test]
    fn a_token_is_private_when_the_pod_says_who_reads_it() {
        let name = json!({"path": "name", "fieldRef": {"fieldPath": "metadata.name"}});
        let sources = json!([{"serviceAccountToken": {"path": "token"}}, {"downwardAPI": {"items": [name]}}]);
        let other = json!([{"name": "init", "securityContext": {"runAsUser": 5}}]);
        let cases = [
            (json!({}), "token 644 0 jwt"),
            (json!({"securityContext": {"runAsUser": 1000}}), "token 600 1000 jwt"),
            (json!({"securityContext": {"fsGroup": 2000}}), "token 600 0 jwt"),
            (json!({"securityContext": {"runAsUser": 1000}, "initContainers": other}), "token 644 0 jwt"),
        ];
        for (spec, token) in cases {
            assert_eq!(
                files(spec, json!({"projected": {"sources": sources}})).unwrap(),
                ["name 644 0 web", token]
            );
        }
    }

    #[test]
    fn repeated_items_cannot_fill_the_memory() {
        let items: Vec<_> = (0..40).map(|index| json!({"key": "large", "path": index.to_string()})).collect();
        let error = files(json!({}), json!({"configMap": {"name": "large", "items": items}})).unwrap_err();
        assert_eq!(error, "its files are larger than 32 MiB");
    }
}
