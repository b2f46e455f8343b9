//! The fields an object mentions, and the fields in which two objects differ.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::Writer;
use super::shape::{Fields, Shape, element, field, fields, items, shape};
use crate::managed::{FieldSet, PathElement, same_value};
use crate::schema::Schema;

/// Every leaf, list element and map entry that `object` mentions.
pub(super) fn field_set(schema: &Schema, object: &Value) -> FieldSet {
    let mut set = FieldSet::default();
    mention(Some(schema), object, &mut Vec::new(), &mut set);
    set
}

fn mention(schema: Option<&Schema>, value: &Value, path: &mut Vec<PathElement>, set: &mut FieldSet) {
    match (shape(schema, Some(value)), value) {
        (Shape::Map(schema), Value::Object(fields)) => {
            for (name, value) in fields {
                let (child, declared) = field(schema, name, path.is_empty());
                path.push(PathElement::field(name));
                mention(child, value, path, set);
                let empty = value.is_null() || value.as_object().is_some_and(Map::is_empty);
                if empty || !declared {
                    set.insert(path);
                }
                path.pop();
            }
        }
        (Shape::List(list), Value::Array(items)) => {
            let steps: Vec<(PathElement, &Value)> =
                items.iter().filter_map(|item| Some((element(list, item).ok()?, item))).collect();
            let mut count: BTreeMap<&PathElement, usize> = BTreeMap::new();
            for (step, _) in &steps {
                *count.entry(step).or_default() += 1;
            }
            for (step, item) in &steps {
                path.push(step.clone());
                // Elements with a duplicate key are owned as a whole; their fields are not owned one by one.
                if count.get(step) == Some(&1) {
                    mention(list.item(), item, path, set);
                }
                set.insert(path);
                path.pop();
            }
        }
        (Shape::Leaf, _) => set.insert(path),
        (Shape::Map(_) | Shape::List(_), _) => {}
    }
}

/// The fields in which two objects differ.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) removed: FieldSet,
    /// Added or modified.
    pub(super) written: FieldSet,
}

impl Comparison {
    /// Keeps only the fields that a write through the writer's subresource can change.
    pub(super) fn filtered(self, writer: &Writer<'_>) -> Self {
        Comparison { removed: writer.visible(self.removed), written: writer.visible(self.written) }
    }

    /// Whether anything differs at or below a top-level field.
    pub(super) fn touches(&self, name: &str) -> bool {
        let step = PathElement::field(name);
        [&self.written, &self.removed]
            .iter()
            .any(|set| set.members().contains(&step) || set.below(&step).is_some())
    }

    /// Removes the fields that differ from the set of another manager.
    pub(super) fn disown(&self, fields: &mut FieldSet) {
        fields.subtract(&self.written);
        fields.subtract(&self.removed);
    }
}

/// What changes from `before` to `after`.
pub(super) fn compare(schema: &Schema, before: &Value, after: &Value) -> Comparison {
    Node::of(Some(schema), Some(before), Some(after), true).below
}

/// The `fieldsV1` of what is added or modified in a value below the root; `None` if nothing is.
pub(super) fn written(schema: Option<&Schema>, before: Option<&Value>, after: &Value) -> Option<Fields> {
    let Node { written, below, .. } = Node::of(schema, before, Some(after), false);
    (written || !below.written.is_empty()).then(|| below.written.encode(written))
}

/// How one value changed. The sets of a parent are built from those of its children, so that a path element is copied
/// only where something differs.
#[derive(Default)]
struct Node {
    is_root: bool,
    /// Whether the value itself was removed.
    removed: bool,
    /// Whether the value itself was added or modified.
    written: bool,
    /// The changes inside the value, with paths relative to it.
    below: Comparison,
}

impl Node {
    fn of(schema: Option<&Schema>, before: Option<&Value>, after: Option<&Value>, is_root: bool) -> Self {
        let mut node = Self { is_root, ..Self::default() };
        let (old, new) = (shape(schema, before), shape(schema, after));
        let is_leaf = match (before, after) {
            (None, None) => return node,
            (Some(_), None) => node.shaped(old, before, after),
            (None, Some(_)) => node.shaped(new, before, after),
            (Some(_), Some(_)) => {
                if !old.same_kind(&new) {
                    node.shaped(old, before, after);
                }
                node.shaped(new, before, after)
            }
        };
        if !is_leaf {
            node.note_presence(before, after);
        }
        node
    }

    fn note_presence(&mut self, before: Option<&Value>, after: Option<&Value>) {
        if before.is_none() {
            self.written = true;
        } else if after.is_none() {
            self.removed = true;
        }
    }

    /// Compares two values according to their shape. Returns true when they count as one leaf.
    fn shaped(&mut self, shape: Shape<'_>, before: Option<&Value>, after: Option<&Value>) -> bool {
        match shape {
            Shape::Map(schema) => {
                let (old, new) = (fields(before), fields(after));
                if old.is_none() && new.is_none() {
                    return self.leaf(before, after);
                }
                self.fields(schema, old, new);
            }
            Shape::List(list) => {
                let (old, new) = (items(before), items(after));
                if old.is_empty() && new.is_empty() {
                    return self.leaf(before, after);
                }
                self.items(list, old, new);
            }
            Shape::Leaf => return self.leaf(before, after),
        }
        false
    }

    fn leaf(&mut self, before: Option<&Value>, after: Option<&Value>) -> bool {
        match (before, after) {
            (Some(old), Some(new)) if !same_value(old, new) => self.written = true,
            _ => self.note_presence(before, after),
        }
        true
    }

    fn fields(&mut self, schema: Option<&Schema>, before: Option<&Fields>, after: Option<&Fields>) {
        let old = before
            .into_iter()
            .flatten()
            .map(|(name, old)| (name, Some(old), after.and_then(|of| of.get(name))));
        let added =
            after.into_iter().flatten().filter(|(name, _)| before.is_none_or(|of| !of.contains_key(*name)));
        for (name, old, new) in old.chain(added.map(|(name, new)| (name, None, Some(new)))) {
            // Most writes leave `spec` or `status` alone. Deeper down this test would be repeated at every level.
            if self.is_root && old == new {
                continue;
            }
            let (child, _) = field(schema, name, self.is_root);
            self.adopt(|| PathElement::field(name), Node::of(child, old, new, false));
        }
    }

    fn items(&mut self, list: &Schema, before: &[Value], after: &[Value]) {
        let mut elements: BTreeMap<PathElement, (Vec<&Value>, Vec<&Value>)> = BTreeMap::new();
        for item in before {
            if let Ok(step) = element(list, item) {
                elements.entry(step).or_default().0.push(item);
            }
        }
        for item in after {
            if let Ok(step) = element(list, item) {
                elements.entry(step).or_default().1.push(item);
            }
        }
        for (step, (old, new)) in elements {
            let one = |old: Option<&&Value>, new: Option<&&Value>| {
                Node::of(list.item(), old.copied(), new.copied(), false)
            };
            let node = match (old.as_slice(), new.as_slice()) {
                ([] | [_], [] | [_]) => one(old.first(), new.first()),
                ([_, _, ..], [_, _, ..]) => {
                    let same = old.len() == new.len() && old.iter().zip(&new).all(|(a, b)| same_value(a, b));
                    Node { written: !same, ..Node::default() }
                }
                ([_, _, ..], left) => Node { removed: true, ..one(None, left.first()) },
                (was, [_, _, ..]) => Node { written: true, ..one(was.first(), None) },
            };
            self.adopt(|| step, node);
        }
    }

    /// Merges the changes of the child at `step` into those of this value.
    fn adopt(&mut self, step: impl FnOnce() -> PathElement, part: Node) {
        let Node { removed, written, below, .. } = part;
        let same = |own: bool, below: &FieldSet| !own && below.is_empty();
        if same(removed, &below.removed) && same(written, &below.written) {
            return;
        }
        let step = step();
        self.below.removed.graft(&step, removed, below.removed);
        self.below.written.graft(&step, written, below.written);
    }
}
