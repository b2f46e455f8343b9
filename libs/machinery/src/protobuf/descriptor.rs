//! What the transcoder needs of a type, in one array. A [`Schema`] has it behind several pointers for each field.

use std::sync::OnceLock;

use crate::schema::{Schema, SchemaRef, Type, TypeName, Wire};

/// A message: those properties of a type that have a number.
pub(super) struct Descriptor<'a> {
    pub(super) schema: &'a Schema,
    /// The [`fingerprint`] of each field's name.
    fingerprints: Box<[u32]>,
    fields: Box<[FieldDescriptor<'a>]>,
}

/// A field of a message.
pub(super) struct FieldDescriptor<'a> {
    name: &'a str,
    pub(super) number: u32,
    pub(super) cardinality: Cardinality,
    /// The type of the whole field.
    pub(super) schema: &'a Schema,
    pub(super) element: Element<'a>,
}

#[derive(Clone, Copy)]
pub(super) enum Cardinality {
    Singular,
    Repeated,
    Map,
}

/// The type of a singular field, of the items of a repeated one, or of the values of a map.
pub(super) struct Element<'a> {
    pub(super) schema: &'a Schema,
    pub(super) wire: Wire,
    pub(super) message: Option<TypeName>,
}

impl<'a> Descriptor<'a> {
    pub(super) fn new(schema: &'a Schema) -> Self {
        let numbered = schema.properties.iter().filter(|(_, property)| property.number > 0);
        let fields: Box<[_]> =
            numbered.map(|(name, it)| FieldDescriptor::new(name, it.number, &it.schema)).collect();
        Self { schema, fingerprints: fields.iter().map(|field| fingerprint(field.name)).collect(), fields }
    }

    /// That of a built-in type, which is made once.
    pub(super) fn of(ty: TypeName) -> Option<&'static Descriptor<'static>> {
        static ALL: OnceLock<Vec<OnceLock<Descriptor<'static>>>> = OnceLock::new();
        let all = ALL.get_or_init(|| crate::types::all().map(|_| OnceLock::new()).collect());
        Some(all.get(usize::from(ty.0))?.get_or_init(|| Descriptor::new(ty.schema())))
    }

    /// Searches from `next` on, which it moves past the field, and then from the start. Stored JSON has its fields in
    /// the same order.
    #[inline]
    pub(super) fn find(&self, name: &str, next: &mut usize) -> Option<&FieldDescriptor<'a>> {
        let wanted = fingerprint(name);
        let is_it = |at: &usize| self.fingerprints[*at] == wanted && self.fields[*at].name == name;
        let at = (*next..self.fingerprints.len()).find(is_it).or_else(|| (0..*next).find(is_it))?;
        *next = at + 1;
        self.fields.get(at)
    }
}

impl<'a> FieldDescriptor<'a> {
    fn new(name: &'a str, number: u32, reference: &'a SchemaRef) -> Self {
        let schema = reference.get();
        let (cardinality, of) = match (schema.ty, schema.wire, &schema.items, &schema.additional) {
            (Type::Array, Wire::Plain, Some(items), _) => (Cardinality::Repeated, items),
            (Type::Object, Wire::Plain, _, Some(values)) if schema.properties.is_empty() => {
                (Cardinality::Map, values)
            }
            _ => (Cardinality::Singular, reference),
        };
        let message = if let SchemaRef::Type(ty) = of { Some(*ty) } else { None };
        Self {
            name,
            number,
            cardinality,
            schema,
            element: Element { schema: of.get(), wire: of.get().wire, message },
        }
    }
}

/// Differs for nearly all names of one type.
#[inline]
fn fingerprint(name: &str) -> u32 {
    let [first, last] =
        [name.as_bytes().first(), name.as_bytes().last()].map(|byte| byte.copied().unwrap_or(0));
    u32::from_le_bytes([first, last, name.len().to_le_bytes()[0], 0])
}
