//! The index gives the answers of a search of all objects, after any changes.

use serde_json::json;

use super::*;
use crate::tests::World;

const SELECTORS: [&str; 6] = ["a=0", "a=1,b=0", "a in (0,1)", "b", "a=2,b!=1", "!a"];

fn labels(number: usize) -> Value {
    let mut labels = json!({});
    for (key, value) in [("a", number % 4), ("b", number / 4 % 3)] {
        if value != 3 && (key, value) != ("b", 2) {
            labels[key] = json!(value.to_string());
        }
    }
    labels
}

#[test]
fn pods_and_selectors_are_found_by_label_as_by_a_search() {
    let mut world = World::new();
    let selectors = SELECTORS.map(|text| LabelSelector::parse(text).unwrap());
    let mut filed = Selectors::default();
    for (at, selector) in selectors.iter().enumerate() {
        let key = Kind::Service.key("default", &at.to_string());
        filed.set(&key, Some(selectors[(at + 1) % selectors.len()].clone()));
        filed.set(&key, Some(selector.clone()));
    }
    for step in 0..200_usize {
        let name = format!("p{}", step * 7 % 13);
        match world.find(Kind::Pod, &name) {
            None => world.add(Kind::Pod, &name, json!({"metadata": {"labels": labels(step)}})),
            Some(_) if step % 5 == 0 => world.gone(Kind::Pod, &name),
            Some(_) => world.edit(Kind::Pod, &name, |pod| pod["metadata"]["labels"] = labels(step)),
        }
        let (view, index) = world.index();
        let pods = || view.list(Kind::Pod.resource(), None);
        assert_eq!(index.pods.len(), pods().count(), "one summary for each pod");
        for selector in &selectors {
            let found = index.selected_pods(&view, &"default".into(), selector);
            let searched = pods().filter(|pod| selector.matches(&pod.meta.labels));
            assert!(found.iter().map(|pod| &pod.object.key).eq(searched.map(|pod| &pod.key)), "{selector:?}");
        }
        for pod in pods() {
            let mut found: Vec<usize> =
                filed.matching(pod).iter().map(|key| key.name.parse().unwrap()).collect();
            found.sort_unstable();
            let searched = (0..selectors.len()).filter(|at| selectors[*at].matches(&pod.meta.labels));
            assert_eq!(found, searched.collect::<Vec<_>>());
        }
    }
}

#[test]
fn a_selector_examines_only_the_pods_with_its_rarest_label() {
    let mut world = World::new();
    for number in 0..50 {
        let labels = json!({"part-of": "shop", "app": (number / 2).to_string()});
        world.add(Kind::Pod, &format!("p{number}"), json!({"metadata": {"labels": labels}}));
    }
    let selector = LabelSelector::parse("app=7,part-of=shop").unwrap();
    let (_, index) = world.index();
    assert_eq!(index.pods_by_label.candidates("default", &selector).count(), 2);
    assert_eq!(index.orphans(Kind::Pod, "default", &selector).count(), 2);
}
