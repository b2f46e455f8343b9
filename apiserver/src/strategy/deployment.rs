//! Deployments: their annotations count for the generation, because the controller copies them to the ReplicaSets.

use litek8s_machinery::object::metadata;
use litek8s_machinery::validate::same;
use serde_json::Value;

use super::{Strategy, WriteContext};
use crate::response::Failure;

/// The behaviour of Deployments.
pub(super) struct Deployment;

impl Strategy for Deployment {
    fn prepare_update(&self, cx: &WriteContext<'_>, object: &mut Value, old: &Value) -> Result<(), Failure> {
        let old = &old["metadata"];
        if cx.subresource.is_empty() && !same(&object["metadata"]["annotations"], &old["annotations"]) {
            metadata::set(object, "generation", Some((old["generation"].as_i64().unwrap_or(0) + 1).into()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::endpoints::tests::Server;

    #[tokio::test]
    async fn annotations_count_for_the_generation_unless_they_come_with_the_status() {
        const ALL: &str = "/apis/apps/v1/namespaces/default/deployments";
        let server = Server::start().await;
        let labels = json!({"a": "b"});
        let template =
            json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        let spec = json!({"selector": {"matchLabels": labels}, "template": template});
        assert_eq!(server.post(ALL, json!({"metadata": {"name": "d"}, "spec": spec})).await.code, 201);
        for (path, patch, generation) in [
            ("d", json!({"metadata": {"labels": labels}}), 1),
            ("d/status", json!({"metadata": {"annotations": {"a": "1"}}}), 1),
            ("d", json!({"metadata": {"annotations": {"a": "2"}}}), 2),
            ("d", json!({"metadata": {"annotations": {"a": "3"}}, "spec": {"replicas": 2}}), 3),
        ] {
            let answer = server.patch(&format!("{ALL}/{path}"), "application/merge-patch+json", &patch).await;
            assert_eq!(answer.body["metadata"]["generation"], generation, "{patch}: {}", answer.text);
        }
    }
}
