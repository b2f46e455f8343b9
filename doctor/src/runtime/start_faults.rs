//! Why a container's program cannot be executed, by what its node has found in the image and the mounts. Pure.

use crate::inspect::objects::containers;
use k8s_openapi::api::core::v1::{Container, Pod};
use litek8s_podspec::facts::{ContainerFacts, StartFault};

use super::mounts::mount_of;
use crate::inspections::{Explanation, Inspection};

/// That of a file from a ConfigMap or Secret.
const DEFAULT_MODE: i32 = 0o644;
const SPLIT_COMMAND: &str = "correct the container's command: each of its words must be an item of the list";

/// For a container that its runtime has refused to start.
pub(super) fn of_refusal(pod: &Pod, container: &str, facts: Inspection<'_>) -> Explanation {
    match facts {
        Ok(_) => of_program(pod, container, facts).unwrap_or_default(),
        Err(why) => of_command(pod, container).unwrap_or_else(|| Explanation::not_checked(why)),
    }
}

/// What the container's command shows by itself.
fn of_command(pod: &Pod, container: &str) -> Option<Explanation> {
    let spec = containers(pod).find(|one| one.name == container)?;
    let program = spec.command.as_ref()?.first()?;
    if program.contains(char::is_whitespace) {
        let evidence =
            format!("the first item of the command, \"{}\", has several words", without_arguments(program));
        return Some(Explanation::new(evidence, SPLIT_COMMAND));
    }
    Some(Explanation { evidence: None, fix: Some(mode_fix(pod, spec, program)?) })
}

/// If `path` is a file of a ConfigMap or Secret that nobody may execute.
pub(super) fn mode_fix(pod: &Pod, container: &Container, path: &str) -> Option<String> {
    let (_, volume) = mount_of(pod, container, path)?;
    let config_map = volume.config_map.as_ref().map(|source| (source.default_mode, &source.items));
    let (mode, items) =
        config_map.or(volume.secret.as_ref().map(|source| (source.default_mode, &source.items)))?;
    let is_plain =
        mode.unwrap_or(DEFAULT_MODE) & 0o111 == 0 && items.iter().flatten().all(|item| item.mode.is_none());
    is_plain.then(|| {
        format!(
            "the files in the volume {} are not executable; set defaultMode: 0755 on the volume",
            volume.name
        )
    })
}

/// `None` unless the node has found a fault.
pub(super) fn of_program(pod: &Pod, container: &str, facts: Inspection<'_>) -> Option<Explanation> {
    let spec = containers(pod).find(|one| one.name == container)?;
    let ContainerFacts { program, fault, .. } = facts.ok()?.containers.get(container)?;
    let volume = |path: &str| mount_of(pod, spec, path).map_or("", |(_, volume)| volume.name.as_str());
    Some(match fault.as_ref()? {
        StartFault::Missing if program.contains(char::is_whitespace) => Explanation::new(
            format!("the image has no program \"{}\"", without_arguments(program)),
            SPLIT_COMMAND,
        ),
        StartFault::Missing => Explanation::new(
            format!("neither the image nor a volume has the program {program}"),
            "correct the container's command, which must be a program in the image",
        ),
        StartFault::Hidden { mount } => Explanation::new(
            format!(
                "the volume {} is mounted over {mount}, and hides the image's program {program}",
                volume(mount)
            ),
            "mount the volume at another path, or mount its files one by one with subPath",
        ),
        StartFault::NotExecutable { mount: Some(mount) } => Explanation::new(
            format!("{program} is not executable"),
            format!("set defaultMode: 0755 on the volume {}", volume(mount)),
        ),
        StartFault::NotExecutable { mount: None } => Explanation::new(
            format!("{program} is not executable"),
            "make the file executable in the image, or start it through its interpreter",
        ),
        StartFault::OtherArchitecture => Explanation::new(
            format!("{program} is built for another CPU architecture than the node's"),
            "use an image for the node's architecture, or select other nodes by the label kubernetes.io/arch",
        ),
        StartFault::MissingInterpreter { path } => Explanation::new(
            format!(
                "{program} needs {}, which the image does not have",
                path.as_deref().unwrap_or("an interpreter")
            ),
            "use an image that has it; if the program is a script, you can also change its #! line",
        ),
        StartFault::WindowsLineEndings => Explanation::new(
            format!("the #! line of {program} ends with a carriage return"),
            "save the script with Unix line endings",
        ),
        StartFault::NoShebang => Explanation::new(
            format!("{program} is a script without a #! line"),
            "start the script with a line such as #!/bin/sh",
        ),
        StartFault::DirectoryOverFile { mount } => Explanation {
            evidence: Some(format!("a directory is mounted at {mount}, where the image has a file")),
            fix: sub_path_fix(pod, spec, mount),
        },
        StartFault::FileOverDirectory { mount } => Explanation::new(
            format!("a file is mounted at {mount}, where the image has a directory"),
            "add the file's name to the mountPath",
        ),
        StartFault::Other => return None,
    })
}

/// A whole command line in the place of a program can have a password among its arguments.
pub(super) fn without_arguments(program: &str) -> String {
    program
        .split_once(char::is_whitespace)
        .map_or_else(|| program.to_owned(), |(first, _)| format!("{first} …"))
}

/// A `subPath` that the volume lacks becomes a directory.
fn sub_path_fix(pod: &Pod, container: &Container, path: &str) -> Option<String> {
    let (mount, volume) = mount_of(pod, container, path)?;
    let name = &volume.name;
    Some(match mount.sub_path.as_ref().or(mount.sub_path_expr.as_ref()).filter(|part| !part.is_empty()) {
        Some(part) => {
            format!("correct the subPath {part}, which must be a file that exists in the volume {name}")
        }
        None => format!(
            "to mount a single file of the volume {name}, name that file in the volumeMount's subPath"
        ),
    })
}

#[cfg(test)]
mod tests {
    use litek8s_podspec::facts::PodFacts;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_refused_container_gets_a_fix_only_for_a_cause_that_was_observed() {
        let pod = || {
            let container = json!({"name": "c", "volumeMounts": [{"name": "conf", "mountPath": "/bin"}]});
            from_value(
                json!({"metadata": {}, "spec": {"volumes": [{"name": "conf"}], "containers": [container]}}),
            )
            .unwrap()
        };
        let facts = |fault| -> PodFacts {
            from_value(json!({"containers": {"c": {"program": "web", "fault": fault}}})).unwrap()
        };
        let hidden = of_refusal(&pod(), "c", Ok(&facts(json!({"kind": "hidden", "mount": "/bin"}))));
        assert!(hidden.fix.is_some() && hidden.after("").contains("conf is mounted over /bin"), "{hidden:?}");
        for fault in [json!(null), json!({"kind": "ofALaterRelease"})] {
            assert_eq!(of_refusal(&pod(), "c", Ok(&facts(fault))), Explanation::default());
        }
        let one_word =
            json!({"containers": {"c": {"program": "db -p hunter2", "fault": {"kind": "missing"}}}});
        let one_word = of_refusal(&pod(), "c", Ok(&from_value(one_word).unwrap()));
        assert_eq!(one_word.evidence.unwrap(), "the image has no program \"db …\"");
        assert_eq!(of_refusal(&pod(), "c", Err("no answer")), Explanation::not_checked("no answer"));
    }

    #[test]
    fn without_the_node_only_the_command_itself_shows_a_cause() {
        for (command, mode, expected) in [
            ("/data/run.sh", 0o644, Some("defaultMode")),
            ("/data/run.sh", 0o755, None),
            ("sleep 600", 0o755, Some("each of its words")),
        ] {
            let pod = json!({"metadata": {}, "spec": {"volumes": [{"name": "v", "configMap": {"defaultMode": mode}}],
                "containers": [{"name": "c", "command": [command], "volumeMounts": [{"name": "v", "mountPath": "/data"}]}]}});
            let fix = of_refusal(&from_value(pod).unwrap(), "c", Err("a kubelet")).fix;
            assert_eq!(fix.is_some(), expected.is_some(), "{command}: {fix:?}");
            assert!(fix.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }
}
