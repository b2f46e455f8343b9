//! LimitRanges: the only kind that needs neither a name nor a `generateName`.

use litek8s_machinery::object::metadata;
use serde_json::Value;

use super::{Strategy, WriteContext};
use crate::response::Failure;

/// The behaviour of LimitRanges.
pub(super) struct LimitRange;

impl Strategy for LimitRange {
    fn prepare_create(&self, _: &WriteContext<'_>, object: &mut Value) -> Result<(), Failure> {
        if metadata::text(object, "name").is_empty() {
            let uid = Value::from(metadata::text(object, "uid"));
            metadata::set(object, "name", Some(uid));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::endpoints::tests::Server;

    #[tokio::test]
    async fn one_without_a_name_is_named_by_a_uuid() {
        const ALL: &str = "/api/v1/namespaces/default/limitranges";
        let server = Server::start().await;
        let spec = json!({"limits": [{"type": "Container", "max": {"cpu": "1"}}]});
        for (metadata, length) in [(json!({}), 36), (json!({}), 36), (json!({"generateName": "a-"}), 7)] {
            let answer = server.post(ALL, json!({"metadata": metadata, "spec": spec})).await;
            assert_eq!(answer.code, 201, "{}", answer.text);
            let name = answer.body["metadata"]["name"].as_str().unwrap();
            assert_eq!((name.len(), server.get(&format!("{ALL}/{name}")).await.code), (length, 200));
        }
    }
}
