//! A set of field paths as a tree. A node may be a member of the set itself, or only lead to members.

use std::collections::{BTreeMap, BTreeSet};

use super::PathElement;

/// A set of paths into an object. The empty path (the object itself) is never a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FieldSet {
    members: BTreeSet<PathElement>,
    children: BTreeMap<PathElement, FieldSet>,
}

impl FieldSet {
    /// The set of these paths.
    pub fn of<'a>(paths: impl IntoIterator<Item = &'a [PathElement]>) -> Self {
        let mut set = FieldSet::default();
        for path in paths {
            set.insert(path);
        }
        set
    }

    /// Adds a path; its parents are not added.
    pub fn insert(&mut self, path: &[PathElement]) {
        match path {
            [] => {}
            [last] => {
                self.members.insert(last.clone());
            }
            [first, rest @ ..] => match self.children.get_mut(first) {
                Some(child) => child.insert(rest),
                None => self.children.entry(first.clone()).or_default().insert(rest),
            },
        }
    }

    /// Whether the path itself is a member.
    pub fn contains(&self, path: &[PathElement]) -> bool {
        match path {
            [] => false,
            [last] => self.members.contains(last),
            [first, rest @ ..] => self.children.get(first).is_some_and(|child| child.contains(rest)),
        }
    }

    /// Whether the set has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.children.values().all(FieldSet::is_empty)
    }

    /// The members at this level of the tree.
    pub fn members(&self) -> &BTreeSet<PathElement> {
        &self.members
    }

    /// The subtrees below this level.
    pub fn children(&self) -> &BTreeMap<PathElement, FieldSet> {
        &self.children
    }

    /// The members below one path element, with paths relative to it.
    pub fn below(&self, element: &PathElement) -> Option<&FieldSet> {
        self.children.get(element)
    }

    pub(super) fn put_member(&mut self, element: PathElement) {
        self.members.insert(element);
    }

    pub(super) fn put_child(&mut self, element: PathElement, child: FieldSet) {
        if !child.is_empty() {
            self.children.insert(element, child);
        }
    }

    /// Adds everything in `child` below `step`, and `step` itself if it is a member.
    pub(crate) fn graft(&mut self, step: &PathElement, is_member: bool, child: FieldSet) {
        if is_member {
            self.members.insert(step.clone());
        }
        if child.is_empty() {
            return;
        }
        match self.children.get_mut(step) {
            Some(known) => known.add(&child),
            None => {
                self.children.insert(step.clone(), child);
            }
        }
    }

    /// Adds everything in `child` below `element`.
    pub(crate) fn adopt(&mut self, element: PathElement, child: FieldSet) {
        self.put_child(element, child);
    }

    /// The members of either set.
    #[must_use]
    pub fn union(&self, other: &FieldSet) -> FieldSet {
        let mut result = self.clone();
        result.add(other);
        result
    }

    /// [`FieldSet::union`] in place.
    pub(crate) fn add(&mut self, other: &FieldSet) {
        self.members.extend(other.members.iter().cloned());
        for (element, child) in &other.children {
            self.children.entry(element.clone()).or_default().add(child);
        }
    }

    /// [`FieldSet::difference`] in place.
    pub(crate) fn subtract(&mut self, other: &FieldSet) {
        if !other.members.is_empty() {
            self.members.retain(|member| !other.members.contains(member));
        }
        self.children.retain(|element, child| {
            let Some(theirs) = other.children.get(element) else { return true };
            child.subtract(theirs);
            !child.is_empty()
        });
    }

    /// Removes the field `name` and everything below it. Returns what was removed.
    pub(crate) fn split_off(&mut self, name: &str) -> FieldSet {
        let element = PathElement::field(name);
        let (members, children) = (self.members.take(&element), self.children.remove_entry(&element));
        FieldSet { members: members.into_iter().collect(), children: children.into_iter().collect() }
    }

    /// Whether every member is one of `other` too.
    pub(crate) fn is_subset(&self, other: &FieldSet) -> bool {
        let is_covered = |(element, child): (&PathElement, &FieldSet)| {
            other.children.get(element).map_or_else(|| child.is_empty(), |theirs| child.is_subset(theirs))
        };
        self.members.is_subset(&other.members) && self.children.iter().all(is_covered)
    }

    /// The members of both sets.
    #[must_use]
    pub fn intersection(&self, other: &FieldSet) -> FieldSet {
        let mut result = FieldSet {
            members: self.members.intersection(&other.members).cloned().collect(),
            ..FieldSet::default()
        };
        for (element, child) in &self.children {
            if let Some(theirs) = other.children.get(element) {
                result.put_child(element.clone(), child.intersection(theirs));
            }
        }
        result
    }

    /// The members of this set that are not in `other`. A path in `other` removes only itself, nothing below it.
    #[must_use]
    pub fn difference(&self, other: &FieldSet) -> FieldSet {
        let mut result = FieldSet {
            members: self.members.difference(&other.members).cloned().collect(),
            ..FieldSet::default()
        };
        for (element, child) in &self.children {
            let left = other.children.get(element).map(|theirs| child.difference(theirs));
            result.put_child(element.clone(), left.unwrap_or_else(|| child.clone()));
        }
        result
    }

    /// Like [`FieldSet::difference`], but a path in `other` also removes everything below it.
    #[must_use]
    pub fn difference_with_children(&self, other: &FieldSet) -> FieldSet {
        let mut result = FieldSet {
            members: self.members.difference(&other.members).cloned().collect(),
            ..FieldSet::default()
        };
        for (element, child) in self.children.iter().filter(|(e, _)| !other.members.contains(e)) {
            let left = other.children.get(element).map(|theirs| child.difference_with_children(theirs));
            result.put_child(element.clone(), left.unwrap_or_else(|| child.clone()));
        }
        result
    }

    /// Only the members at or below the field `name`.
    #[must_use]
    pub fn only(&self, name: &str) -> FieldSet {
        let element = PathElement::field(name);
        let mut result = FieldSet::default();
        if self.members.contains(&element) {
            result.members.insert(element.clone());
        }
        if let Some(child) = self.children.get(&element) {
            result.put_child(element, child.clone());
        }
        result
    }

    /// Every path in the set, parents before their children.
    pub fn paths(&self) -> Vec<Vec<PathElement>> {
        let mut paths = Vec::new();
        self.collect(&mut Vec::new(), &mut paths);
        paths
    }

    fn collect(&self, prefix: &mut Vec<PathElement>, paths: &mut Vec<Vec<PathElement>>) {
        for member in &self.members {
            let mut path = prefix.clone();
            path.push(member.clone());
            paths.push(path);
        }
        for (element, child) in &self.children {
            prefix.push(element.clone());
            child.collect(prefix, paths);
            prefix.pop();
        }
    }
}
