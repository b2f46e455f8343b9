//! The VIPs that the Services of a backup had from a pool, and which of them they cannot get back. Pure.

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use litek8s_crds::names;
use litek8s_crds::service_annotations::{FOREIGN_ADDRESSES, SHARING_KEY, first};

/// The VIPs that a Service has from a pool. If it was itself restored and has none yet, those that it waits for.
pub(super) fn from_pool(service: &Service) -> Vec<&str> {
    let mut conditions = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let has_vips = conditions.any(|condition| condition.type_ == names::CONDITION_VIPS_READY);
    let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref());
    let names_addresses = field.is_some_and(|field| !field.is_empty())
        || first(&service.metadata, &[names::ANNOTATION_ADDRESSES]).is_some()
        || first(&service.metadata, FOREIGN_ADDRESSES).is_some();
    let published = published(service);
    if names_addresses {
        Vec::new()
    } else if published.is_empty() {
        let awaited = service.annotations().get(names::ANNOTATION_PREVIOUS_ADDRESSES);
        awaited.into_iter().flat_map(|text| text.split(',')).collect()
    } else if has_vips {
        published
    } else {
        Vec::new()
    }
}

fn published(service: &Service) -> Vec<&str> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let entries = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    entries.filter_map(|entry| entry.ip.as_deref()).collect()
}

/// A warning for each VIP that the `saved` Service does not get back, given the cluster's `present` Services.
pub(super) fn warnings(saved: &Service, present: &[Service]) -> Vec<String> {
    let key =
        |service: &Service| format!("{}/{}", service.namespace().unwrap_or_default(), service.name_any());
    let sharing_key =
        |service: &Service| first(&service.metadata, SHARING_KEY).map(|(_, key)| key.to_owned());
    let kept = present.iter().find(|other| key(other) == key(saved)).map(published).unwrap_or_default();
    let warning = |vip: &str| {
        let why = if kept.is_empty() {
            let shares =
                |other: &Service| sharing_key(saved).is_some_and(|own| sharing_key(other) == Some(own));
            let holder = present.iter().find(|other| published(other).contains(&vip) && !shares(other))?;
            format!("the Service {} has it now. Give that Service another address first", key(holder))
        } else {
            format!("it keeps {}. Delete the Service first to change that", kept.join(" and "))
        };
        Some(format!("the Service {} does not get {vip} back, because {why}", saved.name_any()))
    };
    from_pool(saved).into_iter().filter(|vip| !kept.contains(vip)).filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn service(name: &str, vip: &str, sharing_key: &str) -> Service {
        let condition = json!({"type": names::CONDITION_VIPS_READY, "status": "True", "reason": "Ready",
            "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let annotations = json!({names::ANNOTATION_SHARING_KEY: sharing_key});
        from_value(json!({
            "metadata": {"namespace": "shop", "name": name, "annotations": annotations},
            "status": {"conditions": [condition], "loadBalancer": {"ingress": [{"ip": vip}]}},
        }))
        .unwrap()
    }

    #[test]
    fn only_a_vip_from_a_pool_is_asked_for_again() {
        let mut web = service("web", "192.0.2.50", "");
        assert_eq!(from_pool(&web), ["192.0.2.50"]);
        web.status.as_mut().unwrap().conditions = None;
        assert!(from_pool(&web).is_empty(), "another load balancer gave it");
        web.status = None;
        web.annotations_mut()
            .insert(names::ANNOTATION_PREVIOUS_ADDRESSES.into(), "192.0.2.51,fd00::51".into());
        assert_eq!(from_pool(&web), ["192.0.2.51", "fd00::51"]);
        web.annotations_mut().insert(names::ANNOTATION_ADDRESSES.into(), "192.0.2.52".into());
        assert!(from_pool(&web).is_empty());
    }

    #[test]
    fn a_vip_that_does_not_come_back_is_named() {
        let web = service("web", "192.0.2.50", "key");
        for harmless in
            [web.clone(), service("other", "192.0.2.51", ""), service("other", "192.0.2.50", "key")]
        {
            assert!(warnings(&web, &[harmless]).is_empty());
        }
        let taken = warnings(&web, &[service("other", "192.0.2.50", "")]);
        assert!(taken[0].contains("192.0.2.50 back, because the Service shop/other has it"), "{taken:?}");
        let changed = warnings(&web, &[service("web", "192.0.2.51", "")]);
        assert!(changed[0].contains("because it keeps 192.0.2.51"), "{changed:?}");
    }
}
