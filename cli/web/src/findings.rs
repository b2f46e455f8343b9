//! The findings of `doctor`, with what the page needs beside them: exact counts, and the logs that they point to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use litek8s_doctor::{Area, Diagnosis, Finding, Severity};
use serde_json::{Value, json};

use crate::hidden::Hidden;
use crate::memo::Computation;
use crate::reply::{Cause, Failure};
use crate::watch::Shared;

/// How long the answers of the nodes' probes are kept. Each round connects to a pod of every Service.
const PROBES_MAX_AGE: Duration = Duration::from_secs(30);

pub(crate) struct Findings {
    diagnosis: Diagnosis,
    /// The only one that the user may see, if there is such a limit.
    namespace: Option<String>,
    made: Timestamp,
}

impl Findings {
    pub(crate) fn read(
        client: Client,
        objects: Shared,
        namespace: Option<String>,
        earlier: Option<&Arc<Self>>,
    ) -> Computation<Arc<Self>> {
        let diagnosis = Diagnosis::probe(
            client,
            move || objects.read().watched(),
            namespace.clone(),
            earlier.map(|it| &it.diagnosis),
            PROBES_MAX_AGE,
        );
        Box::pin(async move {
            Ok(Arc::new(Self { diagnosis: diagnosis.await, namespace, made: Timestamp::now() }))
        })
    }

    /// The report of `litek8s doctor`. Its list is limited, so numbers and colours come from `counts` and `verdicts`.
    pub(crate) fn report(&self, hidden: &Hidden) -> Value {
        let mut report = self.shown(json!(self.diagnosis.report()), hidden);
        let mut counts = BTreeMap::<(Area, Severity), usize>::new();
        for finding in self.grouped() {
            *counts.entry((finding.area, finding.severity)).or_default() += 1;
        }
        let count = |((area, severity), count)| json!({"area": area, "severity": severity, "count": count});
        report["counts"] = counts.into_iter().map(count).collect();
        report["verdicts"] = json!(verdicts(self.diagnosis.findings()));
        report["answered"] = json!(self.diagnosis.cluster().is_some());
        report["namespace"] = json!(self.namespace);
        report["time"] = json!(self.made.as_second());
        report
    }

    /// All findings about an object such as `Node a`, or with an effect on it.
    pub(crate) fn about(&self, object: &str, hidden: &Hidden) -> Value {
        let mut all = self.grouped();
        all.retain(|one| one.object == object || one.effects.iter().any(|effect| effect.object == object));
        all.sort_by_key(|one| one.severity);
        self.shown(json!(all), hidden)
    }

    /// The report of `litek8s doctor -n NAMESPACE TARGET`.
    pub(crate) fn chain(&self, namespace: &str, target: &str, hidden: &Hidden) -> Result<Value, Failure> {
        let report =
            self.diagnosis.follow(namespace, target).map_err(|it| Failure::new(Cause::NotFound, it))?;
        Ok(self.shown(json!(report), hidden))
    }

    fn grouped(&self) -> Vec<Finding> {
        Finding::group(self.diagnosis.findings().to_vec())
    }

    fn shown(&self, mut findings: Value, hidden: &Hidden) -> Value {
        hidden.in_report(&mut findings);
        self.add_logs(&mut findings);
        findings
    }

    fn add_logs(&self, value: &mut Value) {
        value.as_array_mut().into_iter().flatten().for_each(|item| self.add_logs(item));
        value.as_object_mut().into_iter().flatten().for_each(|(_, field)| self.add_logs(field));
        if let Some((object, reason)) = value["object"].as_str().zip(value["reason"].as_str())
            && let Some(log) = self.log(object, reason)
        {
            value["log"] = log;
        }
    }

    fn log(&self, object: &str, reason: &str) -> Option<Value> {
        let has_crashed = reason == "CrashLoopBackOff";
        // `doctor` needs no log to explain some crashes. The page then finds the container that has crashed.
        let of_pod = || {
            let (namespace, pod) = object.strip_prefix("Pod ").filter(|_| has_crashed)?.split_once('/')?;
            Some(([namespace, pod, ""], true))
        };
        let ([namespace, pod, container], is_previous) = self.diagnosis.log_of(object).or_else(of_pod)?;
        Some(
            json!({"namespace": namespace, "pod": pod, "container": container, "ended": is_previous || has_crashed}),
        )
    }
}

/// The severity and reason of each object's worst finding.
fn verdicts(findings: &[Finding]) -> BTreeMap<&str, (Severity, &str)> {
    let mut worst = BTreeMap::new();
    for Finding { object, severity, reason, .. } in findings {
        let own = (*severity, reason.as_str());
        let known = worst.entry(object.as_str()).or_insert(own);
        if own.0 < known.0 {
            *known = own;
        }
    }
    worst
}
