//! JSON patch (RFC 6902) with bounds on operations, copied bytes and nesting.

use json_patch::PatchOperation;
use serde_json::Value;

use super::{MAX_COPIED_BYTES, MAX_DEPTH, MAX_OPERATIONS, MAX_STEPS, PatchError, measure};

pub(super) fn apply(current: &Value, patch: &Value) -> Result<Value, PatchError> {
    let Value::Array(listed) = patch else {
        return Err(PatchError::Malformed("a JSON patch must be a list of operations".to_owned()));
    };
    if listed.len() > MAX_OPERATIONS {
        return Err(PatchError::TooLarge(format!(
            "The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {}",
            listed.len()
        )));
    }
    let mut next = current.clone();
    let mut cost = Cost::default();
    for operation in listed {
        let operation = standardize(&next, operation.clone());
        let operation: PatchOperation =
            serde_json::from_value(operation).map_err(|e| PatchError::Malformed(e.to_string()))?;
        cost.add(&next, &operation)?;
        if tests_absence(&next, &operation) {
            continue;
        }
        json_patch::patch(&mut next, std::slice::from_ref(&operation))
            .map_err(|e| PatchError::DoesNotApply(e.to_string()))?;
    }
    Ok(next)
}

/// Rewrites two things that kube-apiserver accepts beyond the RFC: negative list indices, and `replace` of a member that
/// an object lacks. The CSI snapshotter sets its first annotation in that way.
fn standardize(document: &Value, mut operation: Value) -> Value {
    let inserts = matches!(operation["op"].as_str(), Some("add" | "copy" | "move"));
    for (field, inserts) in [("from", false), ("path", inserts)] {
        if let Some(Value::String(pointer)) = operation.get_mut(field) {
            *pointer = resolve_indices(document, pointer, inserts);
        }
    }
    let parent = operation["path"].as_str().and_then(|path| document.pointer(path.rsplit_once('/')?.0));
    if operation["op"] == "replace" && parent.is_some_and(Value::is_object) {
        operation["op"] = "add".into();
    }
    operation
}

/// `pointer` with its list indices counted from the start. -1 is the last element, or for an insertion the place after it.
fn resolve_indices(document: &Value, pointer: &str, inserts: bool) -> String {
    let mut tokens = pointer.split('/').peekable();
    let mut resolved = tokens.next().unwrap_or_default().to_owned();
    let mut parent = Some(document);
    while let Some(token) = tokens.next() {
        let appended = usize::from(inserts && tokens.peek().is_none());
        let from_end = token.strip_prefix('-').and_then(|digits| digits.parse::<usize>().ok());
        let index = from_end.and_then(|back| (parent?.as_array()?.len() + appended).checked_sub(back));
        let step = index.map_or_else(|| format!("/{token}"), |index| format!("/{index}"));
        parent = parent.and_then(|parent| parent.pointer(&step));
        resolved.push_str(&step);
    }
    resolved
}

/// What the operations of a patch have cost so far.
#[derive(Default)]
struct Cost {
    copied: usize,
    steps: usize,
}

impl Cost {
    /// Adds the cost of an operation. Fails when the nesting, the copied bytes or the steps exceed their limits.
    fn add(&mut self, document: &Value, operation: &PatchOperation) -> Result<(), PatchError> {
        let from = match operation {
            PatchOperation::Move(moved) => Some(moved.from.as_str()),
            PatchOperation::Copy(copy) => Some(copy.from.as_str()),
            PatchOperation::Add(_)
            | PatchOperation::Replace(_)
            | PatchOperation::Remove(_)
            | PatchOperation::Test(_) => None,
        };
        let source = match operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Move(_)
            | PatchOperation::Copy(_)
            | PatchOperation::Remove(_)
            | PatchOperation::Test(_) => from.and_then(|from| document.pointer(from)),
        };
        let (deepest, count) = source.map_or((0, 0), measure);
        if operation.path().count() + deepest > MAX_DEPTH {
            return Err(PatchError::DoesNotApply(format!(
                "the object would be nested deeper than {MAX_DEPTH} levels"
            )));
        }
        let shifted = from.into_iter().chain([operation.path().as_str()]).map(|at| neighbours(document, at));
        self.steps += count + shifted.sum::<usize>();
        if self.steps > MAX_STEPS {
            return Err(PatchError::TooLarge(format!("the operations take more than {MAX_STEPS} steps")));
        }
        if matches!(operation, PatchOperation::Copy(_)) {
            self.copied += source.map_or(0, |source| source.to_string().len());
        }
        if self.copied > MAX_COPIED_BYTES {
            return Err(PatchError::DoesNotApply(format!(
                "the copy operations add more than {MAX_COPIED_BYTES} bytes"
            )));
        }
        Ok(())
    }
}

/// The length of the list that contains `path`, all of whose elements may have to shift; 0 if the parent is not a list.
fn neighbours(document: &Value, path: &str) -> usize {
    let list = path.rsplit_once('/').and_then(|(parent, _)| document.pointer(parent));
    list.and_then(Value::as_array).map_or(0, Vec::len)
}

/// A `test` for `null` passes where the value is absent, as in kube-apiserver.
fn tests_absence(document: &Value, operation: &PatchOperation) -> bool {
    match operation {
        PatchOperation::Test(test) => test.value.is_null() && document.pointer(test.path.as_str()).is_none(),
        PatchOperation::Add(_)
        | PatchOperation::Remove(_)
        | PatchOperation::Replace(_)
        | PatchOperation::Move(_)
        | PatchOperation::Copy(_) => false,
    }
}
