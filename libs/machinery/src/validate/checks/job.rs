//! Checks of the spec of a Job, and of the template of a CronJob.

use std::ops::RangeInclusive;

use litek8s_reconcile::strconv::quote;
use serde_json::Value;

use super::Checks;
use super::workload::selects_template;
use crate::field::FieldError;
use crate::resource::NameRule;
use crate::validate::{Field, is_dns_label, name_errors};

pub(super) const CHECKS: Checks =
    &[("job", job), ("job-spec", spec), ("job-template", template), ("job-manager", manager)];

/// These limits bound the length of `status.completedIndexes` and `status.failedIndexes`.
const MAX_INDEXES: i64 = 100_000;
const MAX_INDEXES_OF_MANY: i64 = 10_000;
const MAX_RULES: usize = 20;
const NEEDS_INDEXES: &str = "requires indexed completion mode";

fn job(job: Field) {
    let spec = job.get("spec");
    spec.get("selector").label_selector();
    if spec.get("selector").require() {
        selects_template(spec);
    }
    let name = job.get("metadata.name");
    if let Some(completions @ 1..) = spec.get("completions").int()
        && spec.get("completionMode").str() == "Indexed"
    {
        let hostname = format!("{}-{}", name.str(), completions - 1);
        if !is_dns_label(&hostname) {
            name.invalid(format!("will not able to create pod with invalid DNS label: {hostname}"));
        }
    }
}

fn template(spec: Field) {
    if spec.get("selector").is_set() {
        spec.get("selector").invalid("`selector` will be auto-generated");
    }
    if spec.get("manualSelector").is_true() {
        spec.get("manualSelector").not_supported(&["nil", "false"]);
    }
}

fn manager(name: Field) {
    name.max_bytes(63);
    let is_path = |path: &str| {
        path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte))
    };
    match name.str().split_once('/') {
        _ if !name.require() => {}
        Some((domain, path)) if !domain.is_empty() && !path.is_empty() => {
            name_errors(NameRule::Subdomain, domain, false)
                .into_iter()
                .for_each(|detail| name.invalid_as(domain, detail));
            if !is_path(path) {
                name.invalid_as(
                    path,
                    r"Invalid path (regex used for validation is '[A-Za-z0-9/\-._~%!$&'()*+,;=:]+')",
                );
            }
        }
        _ => name.invalid("must be a domain-prefixed path (such as \"acme.io/foo\")"),
    }
}

fn spec(spec: Field) {
    if spec.get("completionMode").str() == "Indexed" {
        indexed(spec);
        success_policy(spec.get("successPolicy"), spec.get("completions").int().unwrap_or(0));
    } else {
        for field in
            ["backoffLimitPerIndex", "maxFailedIndexes", "successPolicy"].map(|field| spec.get(field))
        {
            if field.is_set() {
                field.invalid(NEEDS_INDEXES);
            }
        }
    }
    let has_policy = spec.get("podFailurePolicy").is_set();
    let restart = spec.get("template.spec.restartPolicy");
    match restart.str() {
        "" | "Always" => restart.required(r#"valid values: "OnFailure", "Never""#),
        "OnFailure" if has_policy => {
            restart.invalid(r#"only "Never" is supported when podFailurePolicy is specified"#)
        }
        _ => _ = restart.among(&["OnFailure", "Never"]),
    }
    spec.get("podReplacementPolicy").among(if has_policy {
        &["Failed"]
    } else {
        &["Failed", "TerminatingOrFailed"]
    });
    let rules = spec.get("podFailurePolicy.rules");
    if rules.max_items(MAX_RULES) {
        rules.items().for_each(|rule| failure_rule(rule, spec));
    }
}

fn indexed(spec: Field) {
    let (completions, parallelism, failed) =
        (spec.get("completions"), spec.get("parallelism"), spec.get("maxFailedIndexes"));
    let at_most = |field: Field, most: i64, when: &str| {
        if field.int().is_some_and(|number| number > most) {
            field.invalid(format!("must be less than or equal to {most}{when}"));
        }
    };
    if !completions.is_set() {
        completions.required("when completion mode is Indexed");
    } else if failed.int() > completions.int() {
        failed.invalid("must be less than or equal to completions");
    }
    at_most(parallelism, MAX_INDEXES, " when completion mode is Indexed");
    at_most(failed, MAX_INDEXES, "");
    if completions.int() > Some(MAX_INDEXES) && spec.get("backoffLimitPerIndex").is_set() {
        if !failed.is_set() {
            failed.required(format!("must be specified when completions is above {MAX_INDEXES}"));
        }
        let when = format!(" when completions are above {MAX_INDEXES} and used with backoff limit per index");
        at_most(parallelism, MAX_INDEXES_OF_MANY, &when);
        at_most(failed, MAX_INDEXES_OF_MANY, &when);
    }
}

/// Like an `enum` rule, with the message of kube-apiserver for a missing value.
fn choice(field: Field, known: &[&str]) {
    if field.is_empty() {
        field.required(format!(
            "valid values: [{}]",
            known.iter().map(|value| quote(value)).collect::<Vec<_>>().join(" ")
        ));
    } else {
        field.among(known);
    }
}

/// Reports a field as invalid without showing its value.
pub(super) fn invalid(field: Field, detail: &str) {
    field.report(|path| FieldError { bad_value: None, ..FieldError::invalid(path, Value::Null, detail) });
}

fn failure_rule(rule: Field, spec: Field) {
    let (action, codes, conditions) =
        (rule.get("action"), rule.get("onExitCodes"), rule.get("onPodConditions"));
    choice(action, &["Count", "FailIndex", "FailJob", "Ignore"]);
    if action.str() == "FailIndex" && !spec.get("backoffLimitPerIndex").is_set() {
        action.invalid("requires the backoffLimitPerIndex to be set");
    }
    conditions.max_items(MAX_RULES);
    for pattern in conditions.items() {
        pattern.get("type").qualified_name();
        choice(pattern.get("status"), &["False", "True", "Unknown"]);
    }
    match (codes.is_set(), conditions.is_empty()) {
        (true, true) => exit_codes(codes, spec.get("template.spec")),
        (true, false) => invalid(rule, "specifying both OnExitCodes and OnPodConditions is not supported"),
        (false, true) => invalid(rule, "specifying one of OnExitCodes and OnPodConditions is required"),
        (false, false) => {}
    }
}

fn exit_codes(codes: Field, pod: Field) {
    let (operator, name, values) = (codes.get("operator"), codes.get("containerName"), codes.get("values"));
    choice(operator, &["In", "NotIn"]);
    let mut containers = pod.get("containers").list().iter().chain(pod.get("initContainers").list());
    if name.is_set() && !containers.any(|container| container["name"] == *name.value()) {
        name.invalid("must be one of the container or initContainer names in the pod template");
    }
    if values.is_empty() {
        values.invalid("at least one value is required");
    }
    values.max_items(255);
    values.unique(&[]);
    for zero in values.items().filter(|value| operator.str() == "In" && value.int() == Some(0)) {
        zero.invalid("must not be 0 for the In operator");
    }
    if !values.list().is_sorted_by_key(Value::as_i64) {
        values.invalid("must be ordered");
    }
}

fn success_policy(policy: Field, completions: i64) {
    let rules = policy.get("rules");
    if policy.is_set() && rules.is_empty() {
        rules.required("at least one rules must be specified when the successPolicy is specified");
    }
    rules.max_items(MAX_RULES);
    for rule in rules.items() {
        let (count, listed) = (rule.get("succeededCount"), rule.get("succeededIndexes"));
        if !count.is_set() && !listed.is_set() {
            rule.required("at least one of succeededCount or succeededIndexes must be specified");
        }
        listed.max_bytes(64 * 1024);
        let total: i64 = indexes(listed, "succeededIndexes", completions)
            .iter()
            .map(|range| range.end() - range.start() + 1)
            .sum();
        count.min(0);
        if count.int() > Some(completions) {
            count.invalid(format!(
                "must be less than or equal to {completions} (the number of specified completions)"
            ));
        }
        if listed.is_set() && count.int() > Some(total) {
            count.invalid(format!(
                "must be less than or equal to {total} (the number of indexes in the specified succeededIndexes field)"
            ));
        }
    }
}

/// The intervals of a list such as `1,3-5`, which ascend and stay below `completions`. None if the list is invalid.
pub(super) fn indexes(list: Field, name: &str, completions: i64) -> Vec<RangeInclusive<i64>> {
    let mut last = None;
    let mut next = |text: &str| match text.parse::<i64>() {
        Err(_) => Err(format!("cannot convert string to integer for index: {}", quote(text))),
        Ok(index) if index >= completions => Err(format!("too large index: {}", quote(text))),
        Ok(index) => match last.replace(index).filter(|last| *last >= index) {
            Some(last) => Err(format!("non-increasing order, previous: {last}, current: {index}")),
            None => Ok(index),
        },
    };
    let intervals = list.str().split(',').filter(|_| !list.is_empty()).map(|interval| match interval.split_once('-') {
        Some((_, end)) if end.contains('-') => Err(format!(
            "the fragment {} violates the requirement that an index interval can have at most two parts separated by '-'",
            quote(interval)
        )),
        Some((start, end)) => Ok(next(start)?..=next(end)?),
        None => next(interval).map(|index| index..=index),
    });
    intervals.collect::<Result<_, String>>().unwrap_or_else(|why| {
        list.invalid(format!("error parsing {name}: {why}"));
        Vec::new()
    })
}
