//! Parses only the fields of an object that a reader needs.

use serde_json::{Map, Value};

use super::Scanner;

/// A set of field paths. It applies to each item of an array, so paths have no indices.
#[derive(Debug, Clone, Default)]
pub struct Projection {
    /// The fields of which a part is kept.
    fields: Vec<(Box<str>, Projection)>,
    /// Whether all other fields are kept, each as a whole.
    others: bool,
}

impl Projection {
    /// Keeps everything except the fields of the object, or objects, at `path`.
    pub fn all_except(path: &[&str]) -> Self {
        let around = |inner: Self, name: &&str| Self { fields: vec![((*name).into(), inner)], others: true };
        path.iter().rev().fold(Self::default(), around)
    }

    /// Also keeps the whole value at `path`.
    pub fn keep<'a>(&mut self, path: impl IntoIterator<Item = &'a str>) {
        let mut node = self;
        for name in path {
            let index = match node.fields.iter().position(|(known, _)| **known == *name) {
                Some(index) => index,
                None if node.others => return,
                None => {
                    node.fields.push((name.into(), Self::default()));
                    node.fields.len() - 1
                }
            };
            node = &mut node.fields[index].1;
        }
        *node = Self { fields: Vec::new(), others: true };
    }

    /// The value of a JSON text, without the fields that are not kept; `None` if it is not JSON.
    pub fn parse(&self, json: &[u8]) -> Option<Value> {
        self.read(&mut Scanner::new(json)?)
    }

    fn read(&self, scanner: &mut Scanner<'_>) -> Option<Value> {
        match scanner.peek()? {
            _ if self.others && self.fields.is_empty() => scanner.value(),
            b'{' => self.object(scanner).map(Value::Object),
            b'[' => scanner.array(|scanner| self.read(scanner)),
            _ => scanner.value(),
        }
    }

    fn object(&self, scanner: &mut Scanner<'_>) -> Option<Map<String, Value>> {
        let (mut fields, mut more) = (Map::new(), scanner.open(b'{')?);
        while more {
            let name = scanner.key()?;
            if let Some((_, part)) = self.fields.iter().find(|(known, _)| **known == *name) {
                fields.insert(name.into_owned(), part.read(scanner)?);
            } else if self.others {
                fields.insert(name.into_owned(), scanner.value()?);
            } else {
                scanner.skip()?;
            }
            more = scanner.advance()?;
        }
        Some(fields)
    }
}
