//! A container's command line and environment, merged from the pod's and the image's.

use k8s_openapi::api::core::v1::Container;
use litek8s_image::ImageConfig;
use litek8s_runtime::Signal;

use super::Variables;
use super::expansion::{MAX_TOTAL, expand};

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The program and its arguments. `command` replaces the image's entry point and its arguments, `args` only those.
pub(super) fn arguments(
    container: &Container,
    image: &ImageConfig,
    variables: &Variables,
) -> Result<Vec<String>, String> {
    let mut size = 0;
    let mut expand_all = |words: &Option<Vec<String>>| {
        let expanded = words.iter().flatten().map(|word| {
            let word = expand(word, |name| variables.get(name).map(String::as_str))?;
            size += word.len();
            (size <= MAX_TOTAL).then_some(word)
        });
        expanded.collect::<Option<Vec<_>>>().ok_or("the command is longer than Linux allows")
    };
    let (command, args) = (expand_all(&container.command)?, expand_all(&container.args)?);
    // An entry point of one empty word is how a Dockerfile removes that of its base.
    let entrypoint = if image.entrypoint == [""] { &[] } else { image.entrypoint.as_slice() };
    let all = match (command.is_empty(), args.is_empty()) {
        (false, _) => [command, args].concat(),
        (true, false) => [entrypoint, &args].concat(),
        (true, true) => [entrypoint, &image.cmd].concat(),
    };
    if all.is_empty() { Err("no command specified".to_owned()) } else { Ok(all) }
}

/// The command of an exec probe. As upstream, it sees only the variables whose `value` is written in the pod.
pub fn probe_command(container: &Container, command: &[String]) -> Vec<String> {
    let lookup = |name: &str| {
        let var = container.env.iter().flatten().rfind(|var| var.name == name)?;
        Some(var.value.as_deref().unwrap_or_default())
    };
    command.iter().map(|word| expand(word, lookup).unwrap_or_else(|| word.clone())).collect()
}

/// The signal that asks the container to end, if the pod or the image names one.
pub(crate) fn stop_signal(container: &Container, image: Option<&ImageConfig>) -> Option<Signal> {
    let own = container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.as_deref());
    own.or(image.map(|image| image.stop_signal.as_str())).and_then(Signal::parse)
}

/// What a process gets unless the image or the pod says otherwise.
#[derive(Clone, Copy)]
pub(super) struct Defaults<'a> {
    pub(super) hostname: &'a str,
    pub(super) home: &'a str,
    pub(super) tty: bool,
}

/// The whole environment as `NAME=value`: the defaults, then the image's variables, then the pod's.
pub(super) fn environment(image: &[String], variables: &Variables, defaults: Defaults<'_>) -> Vec<String> {
    let all: std::collections::BTreeMap<&str, &str> =
        [("PATH", DEFAULT_PATH), ("HOSTNAME", defaults.hostname), ("HOME", defaults.home)]
            .into_iter()
            .chain(defaults.tty.then_some(("TERM", "xterm")))
            .chain(image.iter().filter_map(|entry| entry.split_once('=')))
            .chain(variables.iter().map(|(name, value)| (name.as_str(), value.as_str())))
            .collect();
    all.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::{first, pod_with};

    #[test]
    fn command_and_args_override_the_image_as_documented() {
        let image =
            ImageConfig { entrypoint: vec!["entry".into()], cmd: vec!["$(X)".into()], ..Default::default() };
        let variables = [("X".to_owned(), "x".to_owned())].into();
        let cases = [
            (json!({}), "entry $(X)"),
            (json!({"args": ["$(X)"]}), "entry x"),
            (json!({"command": ["run"]}), "run"),
            (json!({"command": ["run-$(X)"], "args": ["a"]}), "run-x a"),
        ];
        for (container, expected) in cases {
            assert_eq!(
                arguments(first(&pod_with(container)), &image, &variables).unwrap().join(" "),
                expected
            );
        }
        let nothing = arguments(first(&pod_with(json!({}))), &ImageConfig::default(), &variables);
        assert_eq!(nothing.unwrap_err(), "no command specified");
    }

    #[test]
    fn the_pod_overrides_the_image_and_the_image_the_defaults() {
        let image = ["PATH=/app".to_owned(), "A=image".to_owned(), "B=x=y".to_owned()];
        let variables = [("A".to_owned(), "pod".to_owned())].into();
        let all = environment(&image, &variables, Defaults { hostname: "web", home: "/root", tty: true });
        assert_eq!(all, ["A=pod", "B=x=y", "HOME=/root", "HOSTNAME=web", "PATH=/app", "TERM=xterm"]);
    }

    #[test]
    fn a_probe_sees_literal_values_only() {
        let name = json!({"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}});
        let pod = pod_with(json!({"env": [{"name": "A", "value": "a"}, name]}));
        assert_eq!(probe_command(first(&pod), &["$(A),$(B),$(C)".to_owned()]), ["a,,$(C)"]);
    }
}
