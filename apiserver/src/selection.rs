//! The label and field selectors of a request. They apply to objects as they are served; most are served as they are
//! stored, and are not parsed.

use std::sync::Arc;

use litek8s_machinery::selector::{FieldSelector, LabelSelector, Operator, SelectorError};
use litek8s_machinery::status::Status;
use litek8s_store::{Meta, Object, ObjectKey, View};

use crate::api::registry::Served;
use crate::node_index::{self, NODE_NAME, NodeIndex};
use crate::request::RequestInfo;
use crate::response::{Failure, Form, Media};
use crate::watch_cache::{IndexKey, SelectableFields, Term, Trigger};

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
    /// The resource, if a conversion or a default can change what the selectors read.
    served: Option<Arc<Served>>,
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
    pub(crate) fn parse(served: &Arc<Served>, info: &RequestInfo) -> Result<Self, Failure> {
        let (resource, selectable) = (&served.resource, served.selectable());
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
        let sources: Vec<Source> =
            sources.ok_or_else(|| Status::internal("a selectable field has no index"))?;
        let has_fields = sources.iter().any(|source| matches!(source, Source::Field(_)));
        let may_differ = (has_fields && served.strategy.rewrites_reads())
            || (served.strategy.converts() && (has_fields || !labels.is_everything()));
        let served = may_differ.then(|| served.clone());
        Ok(Self {
            served,
            labels,
            fields,
            sources,
            selectable: selectable.clone(),
            namespaced: resource.namespaced,
        })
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
        served: &Served,
        namespace: Option<&str>,
    ) -> Option<Vec<&'a Arc<Object>>> {
        let resource = &served.key;
        let scope = if self.namespaced { namespace } else { Some("") };
        if let (Some(name), Some(namespace)) = (self.fields.exact(NAME), scope) {
            return Some(view.get(&ObjectKey::new(resource.clone(), namespace, name)).into_iter().collect());
        }
        let node =
            self.fields.exact(NODE_NAME).filter(|node| !node.is_empty() && *resource == node_index::pods());
        let mut objects = match node {
            Some(node) => nodes.pods(view, node),
            // Indices read the stored object.
            None if self.served.is_some() => return None,
            None => self.equalities().find_map(|(key, value)| served.indices().get(view, key, value))?,
        };
        objects.retain(|object| namespace.is_none_or(|only| *object.key.namespace == *only));
        Some(objects)
    }

    /// The labels and selectable fields that must have one value.
    fn equalities(&self) -> impl Iterator<Item = (IndexKey, &str)> {
        let labels = self.label_equalities().map(|(name, value)| (IndexKey::Label(name.to_owned()), value));
        let terms = self.fields.terms().iter().filter(|term| !term.negated);
        labels.chain(
            terms.filter_map(|term| {
                Some((IndexKey::Field(self.selectable.index(&term.field)?), &*term.value))
            }),
        )
    }

    fn label_equalities(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.requirements().iter().filter_map(|requirement| {
            let is_equality =
                matches!(requirement.operator, Operator::Equals | Operator::DoubleEquals | Operator::In);
            let [value] = requirement.values.as_slice() else { return None };
            is_equality.then_some((&*requirement.key, &**value))
        })
    }

    /// An equality that all selected objects have, the one that is likely to hold for the fewest; `None` if there is
    /// none.
    pub(crate) fn trigger(&self, namespace: Option<&str>) -> Option<Trigger> {
        let field = |label: &str| {
            Some(Term::Field(self.selectable.index(label)?, self.fields.exact(label)?.as_bytes()))
        };
        let label = self.label_equalities().next().map(|(name, value)| Term::Label(name, value));
        let namespace = namespace.or_else(|| self.fields.exact(NAMESPACE));
        let of_content = field(NODE_NAME)
            .or(label)
            .or_else(|| self.fields.terms().iter().find_map(|term| field(&term.field)));
        // Subscriptions read the stored object.
        let term = (self.fields.exact(NAME).map(Term::Name))
            .or(of_content.filter(|_| self.served.is_none()))
            .or(namespace.map(|_| Term::Any));
        term.map(|term| Trigger::new(namespace, term))
    }

    /// Converts together the objects that [`Self::matches`] would send to a webhook one by one.
    pub(crate) fn prefetch<'a>(
        &self,
        objects: impl IntoIterator<Item = &'a Arc<Object>>,
    ) -> Result<(), Failure> {
        if let Some(served) = self.served.as_ref().filter(|served| served.strategy.converts()) {
            let objects: Vec<_> =
                objects.into_iter().filter(|object| self.matches_key(&object.key)).cloned().collect();
            served.encoders(&objects)?;
        }
        Ok(())
    }

    /// Whether the object is selected. Fails if that depends on a conversion that fails.
    pub(crate) fn matches(&self, object: &Arc<Object>) -> Result<bool, Failure> {
        if !self.matches_key(&object.key) {
            return Ok(false);
        }
        let json = self.served.as_ref().map(|served| served.encoder(object).body(Media::Json, Form::Object));
        let json = json.transpose()?.filter(|json| json.as_ptr() != object.json.as_ptr());
        let meta = json.as_deref().and_then(Meta::of);
        let fields_match = || {
            self.fields.terms().iter().zip(&self.sources).all(|(term, source)| {
                let Source::Field(index) = *source else { return true };
                let wanted = term.value.as_bytes();
                let is_equal = match &json {
                    Some(json) => self.selectable.read_json(json, |values| values.get(index) == wanted),
                    None => self.selectable.read(object, |values| values.get(index) == wanted),
                };
                is_equal != term.negated
            })
        };
        Ok(self.labels.matches(&meta.as_ref().unwrap_or(&object.meta).labels) && fields_match())
    }

    fn matches_key(&self, key: &ObjectKey) -> bool {
        self.fields.terms().iter().zip(&self.sources).all(|(term, source)| match source {
            Source::Name => (*key.name == *term.value) != term.negated,
            Source::Namespace => (*key.namespace == *term.value) != term.negated,
            Source::Field(_) => true,
        })
    }
}
