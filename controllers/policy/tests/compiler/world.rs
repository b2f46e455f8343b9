//! A compiler with an API server and nodes that exist only in memory.

use std::collections::BTreeMap;

use litek8s_crds::policy::{Id, NodePolicy, NodePolicySpec, NodePolicyStatus, NodeRules};
use litek8s_policy_compiler::{Cluster, Compiler, Write};

pub(crate) struct World {
    pub(crate) compiler: Compiler,
    pub(crate) stored: BTreeMap<String, NodePolicy>,
    /// Nodes that acknowledge nothing.
    pub(crate) silent: Vec<&'static str>,
    revision: u64,
}

impl World {
    /// The settled world of a cluster.
    pub(crate) fn of(cluster: &Cluster) -> World {
        let mut world =
            World { compiler: cluster.compiler(), stored: BTreeMap::new(), silent: Vec::new(), revision: 0 };
        world.settle();
        world
    }

    /// Replaces the compiler by a new one.
    pub(crate) fn restart(&mut self, cluster: &Cluster) {
        self.compiler = cluster.compiler();
        self.stored.values().for_each(|object| self.compiler.set_stored(object));
    }

    /// Writes and acknowledges until nothing is left to do. Returns each object that was put, as `NODE: PART`.
    pub(crate) fn settle(&mut self) -> Vec<String> {
        let mut written = Vec::new();
        for _ in 0..20 {
            let dirty = self.compiler.take_dirty();
            if dirty.is_empty() {
                written.sort();
                return written;
            }
            for node in dirty {
                for write in self.compiler.plan(&node) {
                    if let Write::Put(object) = &write {
                        written.push(format!("{node}: {}", object.spec.part));
                    }
                    self.write(&node, write);
                }
                if !self.silent.contains(&node.as_str()) {
                    self.acknowledge(&node);
                }
            }
        }
        panic!("the compiler does not come to rest: {written:?}");
    }

    pub(crate) fn write(&mut self, node: &str, write: Write) {
        match write {
            Write::Put(mut object) => {
                let old = self.stored.get(object.metadata.name.as_ref().unwrap());
                assert_eq!(
                    object.metadata.resource_version,
                    old.and_then(|old| old.metadata.resource_version.clone())
                );
                object.status = old.and_then(|old| old.status.clone());
                self.store(*object);
            }
            Write::Delete(name) => {
                assert_eq!(self.stored.remove(&name).unwrap().spec.digest, Id::EMPTY);
                self.compiler.deleted(node, &name);
            }
        }
    }

    /// Stores an object as JSON carries it.
    pub(crate) fn store(&mut self, mut object: NodePolicy) {
        self.revision += 1;
        object.metadata.resource_version = Some(self.revision.to_string());
        let json = serde_json::to_string(&object).unwrap();
        assert!(json.len() < 1_400_000, "an object of {} bytes", json.len());
        let object: NodePolicy = serde_json::from_str(&json).unwrap();
        self.compiler.set_stored(&object);
        self.stored.insert(object.metadata.name.clone().unwrap(), object);
    }

    pub(crate) fn acknowledge(&mut self, node: &str) {
        let Some(NodeRules { serial, .. }) = self.rules(node) else { return };
        let status = Some(NodePolicyStatus { applied: Some(serial), error: None });
        let last: Vec<&NodePolicy> = self
            .stored
            .values()
            .filter(|object| object.spec.node == node && object.spec.serial == serial)
            .collect();
        if !last.is_empty() && last.iter().all(|object| object.status != status) {
            self.store(NodePolicy { status, ..last[0].clone() });
        }
    }

    /// What a node makes of its objects.
    pub(crate) fn rules(&self, node: &str) -> Option<NodeRules> {
        NodeRules::assemble(self.stored.values().map(|object| &object.spec).filter(|spec| spec.node == node))
    }

    pub(crate) fn compiled(&self) -> BTreeMap<String, Vec<NodePolicySpec>> {
        let mut compiled: BTreeMap<String, Vec<NodePolicySpec>> = BTreeMap::new();
        for object in self.stored.values() {
            compiled.entry(object.spec.node.clone()).or_default().push(object.spec.clone());
        }
        compiled
    }
}
