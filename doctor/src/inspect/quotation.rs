//! Separates what Kubernetes says about a container from what the container has printed, which can have the values of
//! Secrets. Nothing of an Event that may quote a container counts as Kubernetes' words, unless it is one of a few fixed
//! phrases. Pure.

use k8s_openapi::api::core::v1::Event;

/// The kubelets' words for an answer to an HTTP probe, before the status code.
const HTTP_STATUS: &str = "HTTP probe failed with statuscode: ";
/// How the Events with the reason `Failed` begin that are about an image, and not about a program.
const IMAGE_FAILURES: [&str; 4] =
    ["Failed to pull image", "Error: ErrImage", "Error: ImagePullBackOff", "Error: InvalidImageName"];

/// The most characters of [`first_line`]. A refusal by RBAC needs about 300.
const MAX_LINE: usize = 400;

/// The message of an Event, in two parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quotation<'a> {
    /// What has happened. It has nothing that a container has printed.
    pub summary: &'a str,
    /// What a probe, a hook or the start of a container has reported. It may be empty.
    pub output: &'a str,
}

impl<'a> Quotation<'a> {
    /// Splits the message of any Event. The reasons mean something else for other kinds than pods.
    pub fn of(event: &'a Event) -> Self {
        let reason = event.reason.as_deref().filter(|_| event.involved_object.kind.as_deref() == Some("Pod"));
        Self::of_pod(reason.unwrap_or_default(), event.message.as_deref().unwrap_or_default())
    }

    /// Splits the message of a pod's Event with this reason.
    pub fn of_pod(reason: &str, message: &'a str) -> Self {
        let (summary, output) = match reason {
            "Unhealthy" | "ProbeWarning" => of_probe(message),
            "FailedPostStartHook" => ("PostStart hook failed", message),
            "FailedPreStopHook" => ("PreStop hook failed", message),
            // A runtime that refuses a command or a variable repeats it.
            "Failed" if !IMAGE_FAILURES.iter().any(|start| message.starts_with(start)) => {
                ("Error", message.strip_prefix("Error: ").unwrap_or(message))
            }
            _ => (message, ""),
        };
        Self { summary, output: output.trim() }
    }
}

/// As much of an input as an error quotes.
pub(crate) fn first_line(text: &str) -> String {
    let text = text.trim();
    let line = String::from_iter(text.lines().next().unwrap_or_default().chars().take(MAX_LINE));
    if line.len() < text.len() { line + "…" } else { line }
}

fn of_probe(message: &str) -> (&str, &str) {
    let (head, rest) = message.split_once(':').unwrap_or((message, ""));
    let is_known = matches!(
        Vec::from_iter(head.split(' '))[..],
        ["Liveness" | "Readiness" | "Startup", "probe", "failed" | "errored" | "warning"]
    );
    let code = rest.trim().strip_prefix(HTTP_STATUS);
    if !is_known {
        ("A probe failed", message)
    } else if code.is_some_and(|code| code.len() == 3 && code.bytes().all(|digit| digit.is_ascii_digit())) {
        (message, "")
    } else {
        (head, rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fixed_phrases_stay_in_the_summary_of_an_event_that_quotes_a_container() {
        for (reason, message, expected) in [
            ("Unhealthy", "Liveness probe failed: a: hunter2\nb", "Liveness probe failed"),
            ("Unhealthy", "Startup probe errored: hunter2", "Startup probe errored"),
            (
                "Unhealthy",
                "Startup probe failed: HTTP probe failed with statuscode: hunter2",
                "Startup probe failed",
            ),
            ("Unhealthy", "Readiness probe of hunter2: timed out", "A probe failed"),
            ("ProbeWarning", "Liveness probe warning: Response body: hunter2", "Liveness probe warning"),
            ("FailedPostStartHook", "Exec lifecycle hook ([login hunter2]) failed", "PostStart hook failed"),
            ("FailedPreStopHook", "hunter2", "PreStop hook failed"),
            ("Failed", "Error: exec: \"login hunter2\": not found", "Error"),
        ] {
            let Quotation { summary, output } = Quotation::of_pod(reason, message);
            assert!(summary == expected && output.contains("hunter2"), "{summary} | {output}");
        }
        for (reason, message) in [
            ("Unhealthy", "Readiness probe failed: HTTP probe failed with statuscode: 404"),
            ("Failed", "Failed to pull image \"web\": not found"),
            ("FailedMount", "secret \"web\" not found"),
        ] {
            assert_eq!(Quotation::of_pod(reason, message), Quotation { summary: message, output: "" });
        }
    }
}
