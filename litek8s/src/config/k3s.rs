//! Translates k3s' settings into ours, by the [`rules`](super::rules). Each one becomes a flag, asks for what is so anyway,
//! or gets a remark.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use clap::Command;
use litek8s_daemon::join_token::TokenSource;

use super::files;
use super::rules::{self, Rule};
use super::setting::{Effect, Remarks, Setting, find};

const ONE_NODE: Rule = Rule::Ignored("this setting applies only to this node: set it on the agents too");

struct Translation<'a> {
    command: &'a Command,
    /// `litek8s apiserver`. One file is often used for servers and agents.
    server: &'a Command,
    /// The flags that only a node has.
    node: Command,
    written: &'a [Setting],
    translated: Vec<Setting>,
    remarks: &'a mut Remarks,
}

/// The settings for `command`, a server or an agent. Unknown names are passed on.
pub(super) fn translate(
    command: &Command,
    server: &Command,
    written: Vec<Setting>,
    remarks: &mut Remarks,
) -> Vec<Setting> {
    let node = crate::apiserver::node_flags();
    let mut translation =
        Translation { command, server, node, written: &written, translated: Vec::new(), remarks };
    // The kubelet's flags override its file, wherever that is named.
    let (files, flags): (Vec<_>, Vec<_>) = written.iter().partition(|setting| is_kubelet_file(setting));
    files.into_iter().chain(flags).flat_map(items).for_each(|setting| translation.setting(&setting));
    translation.translated
}

/// Remarks on k3s' variables in the environment, which may be meant for a k3s on the same machine.
pub(super) fn name_variables(remarks: &mut Remarks) {
    for (variable, _) in rules::VARIABLES {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            remarks.add(Effect::Ignored, &Setting::new(variable, None, None), variable_advice(variable));
        }
    }
}

fn variable_advice(variable: &str) -> String {
    let known = rules::VARIABLES.iter().find(|(name, _)| *name == variable);
    format!("litek8s ignores this variable: use {}", known.map_or("its flag", |(_, instead)| instead))
}

fn is_kubelet_file(setting: &Setting) -> bool {
    setting.name == "kubelet-arg" && setting.text().trim_start_matches('-').starts_with("config=")
}

/// A list may be one value with commas.
fn items(setting: &Setting) -> Vec<Setting> {
    if setting.value.is_none() || !rules::matches(rules::LISTS, setting) {
        return vec![setting.clone()];
    }
    let text = setting.text();
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.map(|item| setting.becomes(&setting.name, item)).collect()
}

impl Translation<'_> {
    fn last(&self, name: &str) -> Option<&Setting> {
        self.written.iter().rfind(|setting| setting.name == name)
    }

    fn is_server(&self) -> bool {
        self.command.get_name() == self.server.get_name()
    }

    fn is_node(&self) -> bool {
        !self.is_server() || self.last("node-dir").is_some()
    }

    fn setting(&mut self, setting: &Setting) {
        let (text, is_on) = (setting.text(), setting.truth() == Some(true));
        self.compare(setting);
        if self.is_server() && rules::matches(rules::PER_NODE, setting) {
            self.apply(setting, ONE_NODE);
        }
        match setting.name.as_str() {
            "disable" | "no-deploy" => self.disable(&Setting {
                label: format!("{}: {text}", setting.name),
                ..setting.becomes(&text, "true")
            }),
            name if name.starts_with("K3S_") => {
                self.remarks.add(Effect::Refused, setting, variable_advice(name))
            }
            "node-label" if text.starts_with("svccontroller.k3s.cattle.io/") => {
                self.apply(setting, rules::SERVICE_LB_LABEL);
                self.emit(setting);
            }
            "bind-address" | "https-listen-port" => self.listen(setting),
            "log" if text.starts_with('/') || text.ends_with(".log") => {
                self.apply(
                    setting,
                    Rule::Ignored("logs go to standard error, which systemd sends to the journal"),
                );
            }
            // k3s joins if it has both, so that all servers can have the same file.
            "cluster-init" if self.is_server() && setting.file.is_some() && self.last("server").is_some() => {
            }
            "disable-agent" if is_on && self.is_node() => {
                self.apply(setting, Rule::Refused("install with --no-node, or leave out --node-dir"));
            }
            // k3s only reads that file, and ours is one that the server keeps up to date.
            "agent-token-file" => match TokenSource::file(&text).read_chosen() {
                Ok(Some(token)) => self.emit(&setting.becomes("agent-token", token.reveal_secret())),
                Ok(None) | Err(_) => self.emit(setting),
            },
            _ if is_kubelet_file(setting) => self.kubelet_file(setting, &text),
            name => match (rules::of_component(name), rules::find(rules::K3S, setting)) {
                (Some(table), _) => self.component(setting, table, &text),
                (None, Some(rule)) => self.apply(setting, rule),
                (None, None) => self.emit(setting),
            },
        }
    }

    /// What is valid here, and would surprise somebody who comes from k3s.
    fn compare(&mut self, setting: &Setting) {
        let (name, text) = (setting.name.as_str(), setting.text());
        let (effect, advice) = if let Some((_, advice)) =
            rules::DIFFERENCES.iter().find(|(names, _)| rules::matches(names, setting))
        {
            (Effect::Differs, *advice)
        } else if rules::matches("disable-kube-proxy=true", setting) {
            (
                Effect::Obsolete,
                "with this setting no Service answers, because no network plugin can replace the built-in proxy: remove it",
            )
        } else if rules::matches("disable-network-policy=true", setting) {
            let of_plugin = "flannel-backend=none no-flannel=true disable-kube-proxy=true";
            match self.written.iter().any(|other| rules::matches(of_plugin, other)) {
                true => (
                    Effect::Obsolete,
                    "your network plugin does not come along, so with this setting no NetworkPolicy is enforced: remove it",
                ),
                false => (
                    Effect::Differs,
                    "no NetworkPolicy is enforced with this setting: remove it unless you want that",
                ),
            }
        } else if text.contains("/rancher/k3s") && !matches!(name, "config" | "write-kubeconfig") {
            (
                Effect::Obsolete,
                "k3s' uninstall script deletes this path: copy its contents elsewhere, and use the \
                 new path",
            )
        } else if matches!(name, "token" | "agent-token") && text.starts_with("K10") && text.contains("::") {
            (
                Effect::Obsolete,
                "this token contains the hash of the k3s cluster's CA: keep only the part after its \
                 last colon, or use the new cluster's token",
            )
        } else {
            return;
        };
        self.remarks.add(effect, setting, advice);
    }

    fn disable(&mut self, component: &Setting) {
        let other = Rule::Refused(
            "this is not a k3s component; to skip a file in the manifests directory, create FILE.skip",
        );
        self.apply(component, rules::find(rules::DISABLE, component).unwrap_or(other));
        if component.name == "servicelb" && self.is_server() {
            self.apply(component, ONE_NODE);
            // The API would take port 443, which the user's ingress controller has.
            if self.last("in-cluster-port").is_none() {
                self.emit(&component.becomes("in-cluster-port", "0"));
            }
        }
    }

    /// Two settings of k3s make one of ours.
    fn listen(&mut self, setting: &Setting) {
        if !self.is_server() || self.last("listen").is_some() {
            return self.apply(
                setting,
                Rule::Ignored("this setting applies only to a server that does not set `listen`"),
            );
        }
        let text =
            |name: &str, default: &str| self.last(name).map_or_else(|| default.to_owned(), Setting::text);
        match (
            text("bind-address", "0.0.0.0").parse::<IpAddr>(),
            text("https-listen-port", "6443").parse::<u16>(),
        ) {
            _ if self.translated.iter().any(|earlier| earlier.name == "listen") => {}
            (Ok(address), Ok(port)) => {
                self.emit(&setting.becomes("listen", &SocketAddr::new(address, port).to_string()))
            }
            _ => self.apply(
                setting,
                Rule::Refused("expected an address in `bind-address` and a port in `https-listen-port`"),
            ),
        }
    }

    fn kubelet_file(&mut self, setting: &Setting, argument: &str) {
        let path = argument.split_once('=').unwrap_or_default().1;
        match files::kubelet_arguments(Path::new(path)) {
            Ok(arguments) => {
                let setting = Setting { file: Some(path.into()), ..setting.clone() };
                arguments.iter().for_each(|argument| self.component(&setting, rules::KUBELET, argument));
            }
            Err(error) => self.remarks.add(Effect::Refused, setting, format!("{path}: {error:#}")),
        }
    }

    /// An argument for one of Kubernetes' programs: `name`, `name=value` or `--name=value`.
    fn component(&mut self, setting: &Setting, table: rules::Table, argument: &str) {
        let (name, value) = argument.split_once('=').unwrap_or((argument, "true"));
        let name = name.trim().trim_start_matches('-').replace('_', "-");
        let inner = Setting { label: format!("{}: {name}", setting.name), ..setting.becomes(&name, value) };
        let rule = rules::find(table, &inner).or_else(|| rules::find(rules::ANY_COMPONENT, &inner));
        if matches!(name.as_str(), "system-reserved" | "kube-reserved") {
            // Our flag adds up the amounts of a resource, and the kubelet takes the last.
            let resource = |item: &Setting| item.text().split('=').next().map(str::to_owned);
            let replaced: Vec<_> = items(&inner).iter().map(resource).collect();
            self.translated
                .retain(|earlier| earlier.label != inner.label || !replaced.contains(&resource(earlier)));
        }
        self.apply(
            &inner,
            rule.unwrap_or(Rule::Refused("litek8s has no such setting: remove it if you do not need it")),
        );
    }

    fn apply(&mut self, setting: &Setting, rule: Rule) {
        match rule {
            Rule::Holds => {}
            Rule::Same => self.emit(setting),
            Rule::Renamed(name) => self.emit(&Setting { name: name.to_owned(), ..setting.clone() }),
            Rule::Sets(name, value) => self.emit(&setting.becomes(name, value)),
            Rule::Ignored(advice) => self.remarks.add(Effect::Ignored, setting, advice),
            Rule::Refused(advice) => self.remarks.add(Effect::Refused, setting, advice),
        }
    }

    fn emit(&mut self, setting: &Setting) {
        let has = |command: &Command| find(command, &setting.name).is_some();
        if !setting.is_verbatim() && !has(self.command) && has(self.server) {
            self.remarks.add(Effect::Ignored, setting, "this setting applies only to servers");
        } else if !setting.is_verbatim() && !self.is_node() && has(&self.node) {
            self.remarks.add(
                Effect::Ignored,
                setting,
                "this server is not a node; add --node-dir to make it one",
            );
        } else {
            self.translated.extend(items(setting));
        }
    }
}
