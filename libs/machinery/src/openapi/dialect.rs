//! The differences between versions 2 and 3 of OpenAPI.

use super::writer::Writer;

/// The OpenAPI version of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    V2,
    V3,
}

impl Dialect {
    /// The field that refers to a schema of the document.
    pub(super) fn reference(self, out: &mut Writer, name: &str) {
        let prefix = match self {
            Self::V2 => "#/definitions/",
            Self::V3 => "#/components/schemas/",
        };
        out.key("$ref").joined(&[prefix, name]);
    }

    /// A reference that may stand beside a description and other keywords; version 3 wraps it in `allOf`.
    pub(super) fn extended_reference(self, out: &mut Writer, name: &str) {
        match self {
            Self::V2 => self.reference(out, name),
            Self::V3 => out.key("allOf").array(|out| out.object(|out| self.reference(out, name))),
        }
    }

    /// A path or query parameter.
    pub(super) fn parameter(self, out: &mut Writer, name: &str, place: &str, ty: &str, description: &str) {
        out.object(|out| {
            out.key("name").string(name);
            out.key("in").string(place);
            out.key("description").string(description);
            match self {
                Self::V2 => out.key("type").string(ty),
                Self::V3 => out.key("schema").object(|out| {
                    out.key("type").string(ty);
                    out.key("uniqueItems").raw("true");
                }),
            }
            if place == "path" {
                out.key("required").raw("true");
            } else if self == Self::V2 {
                out.key("uniqueItems").raw("true");
            }
        });
    }
}
