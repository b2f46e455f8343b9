//! The label and field selectors of a request, matched against stored objects without parsing them.

use std::sync::Arc;

use litek8s_machinery::resource::Resource;
use litek8s_machinery::selector::{FieldSelector, LabelSelector, Operator, SelectorError};
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource, Object, ObjectKey, View};

use crate::node_index::{self, NODE_NAME, NodeIndex};
use crate::request::RequestInfo;
use crate::response::Failure;
use crate::watch_cache::{SelectableFields, Term, Trigger};

const NAME: &str = "metadata.name";
const NAMESPACE: &str = "metadata.namespace";

/// What a list, watch or deletecollection selects.
pub(crate) struct Selection {
    labels: LabelSelector,
    fields: FieldSelector,
    /// Where the value of each term of `fields` is found.
    sources: Vec<Source>,
    selectable: Arc<SelectableFields>,
    namespaced: bool,
}

#[derive(Clone, Copy)]
enum Source {
    Name,
    Namespace,
    /// The selectable field with this index.
    Field(usize),
}

impl Selection {
    /// Parses the selectors of a request; 400 for fields that the resource cannot be selected by.
    pub(crate) fn parse(
        resource: &Resource,
        selectable: &Arc<SelectableFields>,
        info: &RequestInfo,
    ) -> Result<Self, Failure> {
        let bad = |error: SelectorError| Status::bad_request(error.to_string());
        let given = |name: &str| info.query.get(name).unwrap_or_default();
        let labels = LabelSelector::parse(given("labelSelector")).map_err(bad)?;
        let mut fields = FieldSelector::parse(given("fieldSelector")).map_err(bad)?;
        fields.check(|label| resource.is_selectable(label)).map_err(bad)?;
        if !info.name.is_empty() {
            match fields.exact(NAME) {
                Some(name) if name == info.name => {}
                None if fields.is_everything() => {
                    fields = FieldSelector::parse(&format!("{NAME}={}", info.name)).map_err(bad)?;
                }
                _ => {
                    return Err(Status::bad_request(
                        "fieldSelector metadata.name doesn't match requested name",
                    ));
                }
            }
        }
        let source = |label: &str| match label {
            NAME => Some(Source::Name),
            NAMESPACE => Some(Source::Namespace),
            _ => selectable.index(label).map(Source::Field),
        };
        let sources = fields.terms().iter().map(|term| source(&term.field)).collect::<Option<_>>();
        let sources = sources.ok_or_else(|| Status::internal("a selectable field has no index"))?;
        Ok(Self { labels, fields, sources, selectable: selectable.clone(), namespaced: resource.namespaced })
    }

    /// Whether all objects are selected.
    pub(crate) fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }

    /// The objects of `view` among which the selected ones are, in the order of lists; `None` if no index narrows
    /// them down.
    pub(crate) fn indexed<'a>(
        &self,
        nodes: &NodeIndex,
        view: &'a View,
        resource: &GroupResource,
        namespace: Option<&str>,
    ) -> Option<Vec<&'a Arc<Object>>> {
        let scope = if self.namespaced { namespace } else { Some("") };
        if let (Some(name), Some(namespace)) = (self.fields.exact(NAME), scope) {
            return Some(view.get(&ObjectKey::new(resource.clone(), namespace, name)).into_iter().collect());
        }
        let node =
            self.fields.exact(NODE_NAME).filter(|node| !node.is_empty() && *resource == node_index::pods());
        let mut pods = nodes.pods(view, node?);
        pods.retain(|pod| namespace.is_none_or(|only| *pod.key.namespace == *only));
        Some(pods)
    }

    /// An equality that all selected objects have, the one that is likely to hold for the fewest; `None` if there is
    /// none.
    pub(crate) fn trigger(&self, namespace: Option<&str>) -> Option<Trigger> {
        let field = |label: &str| {
            Some(Term::Field(self.selectable.index(label)?, self.fields.exact(label)?.as_bytes()))
        };
        let label = self.labels.requirements().iter().find_map(|requirement| {
            let is_equality =
                matches!(requirement.operator, Operator::Equals | Operator::DoubleEquals | Operator::In);
            let [value] = requirement.values.as_slice() else { return None };
            is_equality.then_some(Term::Label(&requirement.key, value))
        });
        let namespace = namespace.or_else(|| self.fields.exact(NAMESPACE));
        let term = (self.fields.exact(NAME).map(Term::Name))
            .or_else(|| field(NODE_NAME))
            .or(label)
            .or_else(|| self.fields.terms().iter().find_map(|term| field(&term.field)))
            .or(namespace.map(|_| Term::Any));
        term.map(|term| Trigger::new(namespace, term))
    }

    /// Whether the object is selected.
    pub(crate) fn matches(&self, object: &Arc<Object>) -> bool {
        self.labels.matches(&object.meta.labels)
            && self.fields.terms().iter().zip(&self.sources).all(|(term, source)| {
                let is_equal = match *source {
                    Source::Name => *object.key.name == *term.value,
                    Source::Namespace => *object.key.namespace == *term.value,
                    Source::Field(index) => {
                        self.selectable.read(object, |values| values.get(index) == term.value.as_bytes())
                    }
                };
                is_equal != term.negated
            })
    }
}
