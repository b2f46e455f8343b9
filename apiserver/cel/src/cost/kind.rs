//! The types of CEL values, in as much detail as the cost estimation needs.

use std::rc::Rc;

use super::place::Place;

/// A type without its type parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Known only at run time.
    Dynamic,
    Bool,
    Int,
    Double,
    Text,
    Bytes,
    Time,
    Duration,
    List,
    Map,
    Object,
    Optional,
    /// A quantity or a version, which are compared at constant cost.
    Quick,
    /// An IP address or a CIDR.
    Address,
    Format,
    Url,
    /// Null, types, and all other types without a size.
    Other,
}

/// A type with its type parameters.
#[derive(Debug, Clone)]
pub(super) enum Ty<'a> {
    /// The type at a schema position.
    At(Place<'a>),
    Plain(Kind),
    List(Rc<Ty<'a>>),
    Map(Rc<Ty<'a>>, Rc<Ty<'a>>),
    Optional(Rc<Ty<'a>>),
}

impl<'a> Ty<'a> {
    pub(super) const DYNAMIC: Self = Self::Plain(Kind::Dynamic);

    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::At(place) => place.kind(),
            Self::Plain(kind) => *kind,
            Self::List(_) => Kind::List,
            Self::Map(..) => Kind::Map,
            Self::Optional(_) => Kind::Optional,
        }
    }

    /// The type of a field.
    pub(super) fn field(&self, name: &str) -> Self {
        match self {
            Self::At(place) if place.kind() == Kind::Map => Self::At(place.item()),
            Self::At(place) => Self::At(place.field(name)),
            Self::Map(_, value) => (**value).clone(),
            Self::Optional(inner) => Self::Optional(Rc::new(inner.field(name))),
            Self::Plain(_) | Self::List(_) => Self::DYNAMIC,
        }
    }

    /// The type of the elements of a list, or of the values of a map.
    pub(super) fn item(&self) -> Self {
        match self {
            Self::At(place) => Self::At(place.item()),
            Self::List(item) | Self::Map(_, item) => (**item).clone(),
            Self::Optional(inner) => Self::Optional(Rc::new(inner.item())),
            Self::Plain(_) => Self::DYNAMIC,
        }
    }

    /// The type of the keys of a map, or of the indices of a list.
    pub(super) fn key(&self) -> Self {
        match self {
            Self::At(place) if place.kind() == Kind::Map => Self::Plain(Kind::Text),
            Self::Map(key, _) => (**key).clone(),
            _ => Self::Plain(Kind::Int),
        }
    }

    /// The type inside an optional.
    pub(super) fn inner(&self) -> Self {
        match self {
            Self::Optional(inner) => (**inner).clone(),
            _ => Self::DYNAMIC,
        }
    }

    /// The type as an optional, unless it is one.
    pub(super) fn optional(self) -> Self {
        if self.kind() == Kind::Optional { self } else { Self::Optional(Rc::new(self)) }
    }

    /// The type of a value that has this type or `other`. What `optional.none()` or an empty literal leaves open is
    /// taken from `other`.
    pub(super) fn or(&self, other: &Self) -> Self {
        match self {
            Self::Plain(Kind::Dynamic) => other.clone(),
            Self::Optional(inner) => Self::Optional(Rc::new(inner.or(&other.inner()))),
            Self::List(item) => Self::List(Rc::new(item.or(&other.item()))),
            Self::Map(key, value) => {
                Self::Map(Rc::new(key.or(&other.key())), Rc::new(value.or(&other.item())))
            }
            Self::At(_) | Self::Plain(_) => self.clone(),
        }
    }

    /// Whether all values of the type have the same size.
    pub(super) fn is_scalar(&self) -> bool {
        match self {
            Self::Optional(inner) => inner.is_scalar(),
            other => {
                matches!(other.kind(), Kind::Bool | Kind::Int | Kind::Double | Kind::Time | Kind::Duration)
            }
        }
    }
}
