//! An address does not change hands by accident, and a pool is the limit.

use super::*;

const PREVIOUS: &str = "netwrangler.dev/previous-addresses";

impl World {
    /// With the default limit of the pools.
    fn limited() -> Self {
        let mut world = Self::new();
        world.objects.networks.iter_mut().for_each(|network| Arc::make_mut(network).spec.pool_only = None);
        world
    }

    /// Settles, and returns `service=addresses` of all.
    fn addresses(&mut self) -> String {
        Vec::from_iter(self.settle().split(' ').filter(|word| word.contains('='))).join(" ")
    }

    /// Creates a Service with one port, under a new controller.
    fn create(&mut self, name: &str, annotations: Value, number: u16) -> String {
        self.memory = Memory::default();
        self.add(name, annotations, port(number), &["a"]).addresses()
    }
}

#[test]
fn services_that_are_created_again_get_their_addresses_back_in_any_order() {
    for restarts in [false, true] {
        let mut world = World::limited();
        let dual = || json!({"ports": [{"port": 80}], "ipFamilies": ["IPv4", "IPv6"]});
        world.add("web", json!({POOL: "lan"}), dual(), &["a"]).settle();
        world.add("admin", json!({POOL: "lan"}), dual(), &["a"]).settle();
        world.delete("web").delete("admin");
        if restarts {
            // No controller sees the Services or their VipAddresses disappear.
            (world.objects.addresses, world.memory) = Default::default();
        } else {
            world.settle();
        }
        for name in ["new", "admin", "web"] {
            world.add(name, json!({POOL: "lan"}), dual(), &["a"]).settle();
        }
        assert_eq!(
            world.addresses(),
            "new=192.0.2.102,2001:db8::102 admin=192.0.2.101,2001:db8::101 web=192.0.2.100,2001:db8::100"
        );
    }
}

#[test]
fn a_freed_address_is_given_last_and_before_any_of_the_next_network() {
    let mut world = World::limited();
    world.create("named", json!({IPS: "203.0.113.100"}), 80);
    world.create("first", json!({}), 80);
    assert_eq!(world.create("second", json!({}), 80), "named=.100 first=.101 second=.102");
    for name in ["second", "named", "first"] {
        world.delete(name).settle();
    }
    for name in ["a", "b", "c"] {
        world.create(name, json!({}), 80);
    }
    assert_eq!(world.addresses(), "a=.103 b=.102 c=.100");
    world.delete("b").settle();
    assert_eq!(world.create("second", json!({}), 80), "a=.103 c=.100 second=.101", ".102 is b's now");
}

#[test]
fn a_shared_address_returns_to_all_of_its_services() {
    for waits in [false, true] {
        let mut world = World::limited();
        world.create("gone", json!({}), 80);
        world.create("tcp", json!({KEY: "secret"}), 53);
        world.create("dot", json!({KEY: "secret"}), 853);
        world.delete("gone").delete("tcp").delete("dot");
        if waits {
            world.settle();
        }
        assert_eq!(world.create("dot", json!({KEY: "secret"}), 853), "dot=.101");
        assert_eq!(world.create("tcp", json!({KEY: "secret"}), 53), "dot=.101 tcp=.101");
        world.delete("tcp").settle();
        assert_eq!(world.create("tcp", json!({}), 53), "dot=.101 tcp=.102", "not without the key");
    }
}

#[test]
fn a_restored_service_gets_the_address_of_its_backup_if_it_may_have_it() {
    let mut world = World::limited();
    let networks = std::mem::take(&mut world.objects.networks);
    world.create("admin", json!({PREVIOUS: "203.0.113.102"}), 80);
    world.create("web", json!({PREVIOUS: "203.0.113.100, nonsense"}), 80);
    world.objects.networks = networks;
    assert_eq!(world.addresses(), "admin=.102 web=.100");

    for (previous, why) in [("203.0.113.100", "in use"), ("203.0.113.10", "outside the pool")] {
        world.add("late", json!({PREVIOUS: previous}), port(80), &["a"]);
        let notes = plan(&Inputs::read(&world.objects, "us", at(1_000)), &world.memory).decision.notes;
        let told = format!("gets 203.0.113.101, because its previous address {previous} ");
        assert!(notes.iter().any(|note| note.message.contains(&told)), "{why}: {notes:?}");
        assert_eq!(world.addresses(), "admin=.102 web=.100 late=.101", "{why}");
        world.delete("late").settle();
    }

    // The backup also counts for more than the cluster's own record.
    world.delete("admin").delete("web").settle();
    world.create("admin", json!({PREVIOUS: "203.0.113.100"}), 80);
    assert_eq!(world.create("web", json!({PREVIOUS: "203.0.113.102"}), 80), "admin=.100 web=.102");
}

#[test]
fn a_service_that_asks_for_a_pools_address_is_told_how_to_get_it() {
    let mut world = World::limited();
    world.create("web", json!({}), 80);
    assert_eq!(world.create("dns", json!({IPS: "203.0.113.100"}), 53), "web=.100 dns=");
    world.assert_reports("dns", "that Service got it from the pool: to free it");
    assert_eq!(world.edit("web", json!({IPS: "203.0.113.101"}), port(80)).addresses(), "web=.101 dns=.100");
}

#[test]
fn a_pool_is_the_limit_but_addresses_in_use_stay() {
    let mut world = World::limited();
    assert_eq!(world.create("thief", named(), 80), "thief=");
    world.assert_reports("thief", "OutsidePool");
    world.create("named", json!({IPS: "203.0.113.103"}), 80);
    world.create("pooled", json!({}), 80);
    Arc::make_mut(&mut world.objects.networks[0]).spec.pool = vec!["203.0.113.101".into()];
    assert_eq!(world.addresses(), "thief= named=.103 pooled=.100");

    world.delete("named").delete("pooled").settle();
    assert_eq!(world.create("other", json!({IPS: "203.0.113.103"}), 80), "thief= other=");
    assert_eq!(world.create("named", json!({IPS: "203.0.113.103"}), 80), "thief= other= named=.103");
    assert!(world.create("pooled", json!({}), 80).ends_with("pooled=.101"));
}

#[test]
fn an_upgrade_takes_no_address_from_a_service_even_without_endpoints() {
    let mut world = World::new();
    world.create("running", json!({IPS: "203.0.113.10"}), 80);
    world.add("stopped", json!({IPS: "203.0.113.11"}), port(80), &[]).settle();
    // Release 0.4.0 has no limit, and records no allocations.
    Arc::make_mut(&mut world.objects.networks[0]).status.as_mut().unwrap().allocations = None;
    Arc::make_mut(&mut world.objects.networks[0]).spec.pool_only = None;
    assert_eq!(world.create("new", json!({IPS: "203.0.113.12"}), 80), "running=.10 stopped= new=");
    world.delete("stopped").objects.slices.retain(|slice| slice.name_any() != "stopped");
    assert_eq!(world.create("stopped", json!({IPS: "203.0.113.11"}), 80), "running=.10 new= stopped=.11");
}
